//! Shows results to people: as Markdown, as HTML and as SVG pictures.

pub mod chart;
pub mod page;
pub mod svg;
pub mod table;
