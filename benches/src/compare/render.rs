//! Shows results to people: as Markdown, as HTML and as SVG pictures.

pub(crate) mod chart;
pub(crate) mod page;
pub(crate) mod svg;
pub(crate) mod table;
