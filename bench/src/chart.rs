//! SVG charts of ratios: one bar per row, to the right where Quorate is better. The scale is logarithmic, so that
//! double and half are equally long.

use crate::statistics::Spread;

/// A chart file, written next to the page.
#[derive(Debug)]
pub struct Picture {
    /// Its name, without a directory.
    pub name: String,
    /// The alternative text.
    pub title: String,
    /// SVG.
    pub content: String,
}

/// One row.
#[derive(Debug, Clone)]
pub struct Bar {
    /// The bar's label.
    pub name: String,
    /// How many times better, with the minimum and maximum of all rounds.
    pub factor: Spread,
}

const WIDTH: f64 = 1000.0;
/// Widths of the labels on the left, and of the numbers on the right.
const NAMES: f64 = 390.0;
const NUMBERS: f64 = 70.0;
const TOP: f64 = 52.0;
const ROW: f64 = 20.0;
const BAR: f64 = 12.0;
/// Lines of the scale.
const LINES_MAX: i32 = 9;

/// The same in bright and in dark pages.
const BETTER: &str = "#2f7ed8";
const WORSE: &str = "#d8702f";
/// Neither in all rounds.
const UNCLEAR: &str = "#8a9099";

/// Positions of powers of two.
struct Scale {
    low: i32,
    high: i32,
}

impl Scale {
    fn of(bars: &[Bar]) -> Self {
        let ends = || bars.iter().flat_map(|bar| [bar.factor.min, bar.factor.max]).map(f64::log2);
        let (low, high) = (ends().fold(-1.0_f64, f64::min).floor(), ends().fold(1.0_f64, f64::max).ceil());
        Self { low: low as i32, high: high as i32 }
    }

    fn position(&self, factor: f64) -> f64 {
        let part = (factor.log2() - f64::from(self.low)) / f64::from(self.high - self.low);
        NAMES + part * (WIDTH - NAMES - NUMBERS)
    }

    /// Exponents that have a line: 0 always, the others at equal distances.
    fn lines(&self) -> impl Iterator<Item = i32> + use<> {
        let step = (self.high - self.low).div_euclid(LINES_MAX) + 1;
        (self.low..=self.high).filter(move |exponent| exponent % step == 0)
    }
}

/// A chart with these rows; `None` if there are none.
pub fn bars(name: String, title: &str, bars: &[Bar]) -> Option<Picture> {
    let is_drawable = |bar: &&Bar| bar.factor.min > 0.0 && bar.factor.max.is_finite();
    let bars: Vec<Bar> = bars.iter().filter(is_drawable).cloned().collect();
    if bars.is_empty() {
        return None;
    }
    let scale = Scale::of(&bars);
    let bottom = TOP + ROW * bars.len() as f64;
    let mut content = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <title>{title}</title>\n\
         <rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#fff\"/>\n\
         <text x=\"10\" y=\"20\" font-size=\"15\" font-weight=\"bold\">{title}</text>\n",
        height = bottom + 12.0,
        title = escaped(title),
    );
    for exponent in scale.lines() {
        let (x, colour) = (scale.position(2.0_f64.powi(exponent)), if exponent == 0 { "#333" } else { "#ddd" });
        content += &format!(
            "<line x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{TOP}\" y2=\"{bottom}\" stroke=\"{colour}\"/>\n\
             <text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\" fill=\"#666\">{label}</text>\n",
            y = TOP - 6.0,
            label = power(exponent),
        );
    }
    for (number, bar) in (0_u32..).zip(&bars) {
        content += &row(&scale, TOP + ROW * f64::from(number), bar);
    }
    Some(Picture { name, title: title.to_owned(), content: content + "</svg>\n" })
}

fn row(scale: &Scale, top: f64, Bar { name, factor }: &Bar) -> String {
    let (one, end) = (scale.position(1.0), scale.position(factor.median));
    let colour = match factor {
        Spread { min, .. } if *min > 1.0 => BETTER,
        Spread { max, .. } if *max < 1.0 => WORSE,
        _ => UNCLEAR,
    };
    let middle = top + ROW / 2.0;
    format!(
        "<text x=\"{label}\" y=\"{text}\" text-anchor=\"end\">{name}</text>\n\
         <rect x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{BAR}\" fill=\"{colour}\"/>\n\
         <line x1=\"{least:.1}\" x2=\"{most:.1}\" y1=\"{middle}\" y2=\"{middle}\" stroke=\"#222\"/>\n\
         <text x=\"{right}\" y=\"{text}\" text-anchor=\"end\">{median}×</text>\n",
        label = NAMES - 10.0,
        text = middle + 4.0,
        name = escaped(name),
        x = one.min(end),
        y = middle - BAR / 2.0,
        width = (end - one).abs(),
        least = scale.position(factor.min),
        most = scale.position(factor.max),
        right = WIDTH - 10.0,
        median = shown(factor.median),
    )
}

fn shown(factor: f64) -> String {
    if factor < 10.0 { format!("{factor:.2}") } else { format!("{factor:.0}") }
}

fn power(exponent: i32) -> String {
    let power = 2.0_f64.powi(exponent.abs());
    if exponent < 0 { format!("1/{power}") } else { format!("{power}×") }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(name: &str, [min, median, max]: [f64; 3]) -> Bar {
        Bar { name: name.into(), factor: Spread { median, min, max } }
    }

    #[test]
    fn twice_and_half_are_as_far_from_one() {
        let scale = Scale::of(&[bar("a", [0.5, 1.0, 2.0])]);
        let positions = [0.5, 1.0, 2.0].map(|factor| scale.position(factor));
        assert!((positions[1] - positions[0] - (positions[2] - positions[1])).abs() < 1e-9, "{positions:?}");
        assert_eq!(scale.lines().collect::<Vec<_>>(), [-1, 0, 1]);
        let wide = Scale::of(&[bar("a", [0.5, 1.0, 3000.0])]);
        assert!(wide.lines().count() <= 10 && wide.lines().any(|exponent| exponent == 0));
    }

    #[test]
    fn a_chart_has_a_row_for_each_bar_and_a_colour_for_each_verdict() {
        let all = [
            bar("list <all>", [2.0, 3.0, 4.0]),
            bar("slower", [0.5, 0.6, 0.7]),
            bar("equal", [0.9, 1.0, 1.1]),
            bar("nothing", [0.0, 0.0, 0.0]),
        ];
        let Picture { name, content, .. } = bars("a.svg".into(), "Requests", &all).unwrap();
        assert_eq!(name, "a.svg");
        assert_eq!([BETTER, WORSE, UNCLEAR].map(|colour| content.matches(colour).count()), [1, 1, 1]);
        assert!(content.contains("list &lt;all&gt;") && content.contains(">3.00×<"), "{content}");
        assert!(!content.contains("nothing") && !content.contains("NaN") && !content.contains("inf"), "{content}");
        let opened = content.matches('<').count();
        assert_eq!(opened, content.matches('>').count());
    }

    #[test]
    fn without_rows_there_is_no_chart() {
        assert!(bars("a.svg".into(), "Requests", &[]).is_none());
    }
}
