//! Writes SVG pictures of lines, bars and words.

use holdfast_jepsen::harness::Side;

pub(crate) fn colour(side: Side) -> &'static str {
    if side == Side::Etcd { "#8a8f98" } else { "#1f6feb" }
}

pub(crate) struct Svg {
    width: f64,
    height: f64,
    body: String,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Anchor {
    Start,
    Middle,
    End,
}

impl Svg {
    pub(crate) fn new(width: f64, height: f64) -> Svg {
        Svg { width, height, body: String::new() }
    }

    /// Draws a bar whose upper left corner is at `(x, y)`.
    pub(crate) fn bar(&mut self, (x, y): (f64, f64), (width, height): (f64, f64), colour: &str) {
        self.push(&format!(
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" \
             fill=\"{colour}\"/>"
        ));
    }

    pub(crate) fn line(&mut self, points: &[(f64, f64)], colour: &str, width: f64) {
        let points: String = points.iter().map(|(x, y)| format!("{x:.1},{y:.1} ")).collect();
        self.push(&format!(
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"{width}\"/>",
            points.trim_end()
        ));
    }

    pub(crate) fn dot(&mut self, (x, y): (f64, f64), colour: &str) {
        self.push(&format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" fill=\"{colour}\"/>"));
    }

    pub(crate) fn words(&mut self, (x, y): (f64, f64), anchor: Anchor, size: f64, words: &str) {
        let anchor = match anchor {
            Anchor::Start => "start",
            Anchor::Middle => "middle",
            Anchor::End => "end",
        };
        self.push(&format!(
            "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\" font-size=\"{size}\">{}</text>",
            escape(words)
        ));
    }

    fn push(&mut self, element: &str) {
        self.body.extend([element, "\n"]);
    }

    pub(crate) fn finish(self) -> String {
        let (width, height, body) = (self.width, self.height, self.body);
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
             width=\"{width}\" height=\"{height}\" font-family=\"sans-serif\" fill=\"#24292f\">\n\
             <rect width=\"{width}\" height=\"{height}\" fill=\"#ffffff\"/>\n{body}</svg>\n"
        )
    }
}

pub(crate) fn escape(words: &str) -> String {
    words.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_escaped_and_every_element_is_closed() {
        let mut svg = Svg::new(10.0, 20.0);
        svg.words((1.0, 2.0), Anchor::End, 12.0, "a < \"b\" & c");
        svg.line(&[(0.0, 0.0), (1.0, 1.5)], colour(Side::Holdfast), 1.0);
        let text = svg.finish();
        assert!(text.contains(">a &lt; &quot;b&quot; &amp; c</text>"));
        assert!(text.contains("points=\"0.0,0.0 1.0,1.5\""));
        let inner = text.lines().skip(1).filter(|line| !line.starts_with("</svg>"));
        assert!(inner.into_iter().all(|line| line.ends_with("/>") || line.ends_with("</text>")));
    }
}
