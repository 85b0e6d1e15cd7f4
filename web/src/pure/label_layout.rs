//! Positions labels along an axis. Labels that would overlap are shortened or omitted.

/// The minimum gap between two labels.
const MIN_GAP_PX: f64 = 5.0;
/// The distance between a label and its anchor.
const ANCHOR_OFFSET_PX: f64 = 3.0;
/// The average width of a character in the 11 px axis font.
const CHAR_WIDTH_PX: f64 = 6.1;

/// Estimates the width of a text in the axis font, in pixels.
#[must_use]
pub fn width(text: &str) -> f64 {
    text.chars().count() as f64 * CHAR_WIDTH_PX
}

/// A label and the x coordinate of its left edge.
#[derive(Clone, Debug, PartialEq)]
pub struct PlacedLabel {
    pub x: f64,
    pub text: String,
}

/// Places a label next to each anchor. `anchors` has ascending x coordinates up to `end`, each with its candidate texts, longest
/// first. The result has an entry for each anchor, which is `None` if no text fits.
///
/// A label goes to the right of its anchor and ends before the next anchor. The last label goes to the left if it would extend
/// past `end`. `stroke` is the x coordinate of a vertical line: a label that it would cross starts after it.
#[must_use]
pub fn arrange(
    anchors: &[(f64, Vec<String>)],
    end: f64,
    stroke: Option<f64>,
) -> Vec<Option<PlacedLabel>> {
    let mut occupied_until = f64::MIN;
    let mut out = Vec::with_capacity(anchors.len());
    for (n, (anchor, texts)) in anchors.iter().enumerate() {
        let next = anchors.get(n + 1).map(|w| w.0);
        let limit = next.map_or(end, |next| next.min(end) - ANCHOR_OFFSET_PX);
        let found = texts.iter().find_map(|text| {
            let text_width = width(text);
            let crossed = |x: f64| {
                stroke
                    .filter(|s| *s > x - ANCHOR_OFFSET_PX && *s < x + text_width + ANCHOR_OFFSET_PX)
            };
            let start = anchor + ANCHOR_OFFSET_PX;
            let right = crossed(start).map_or(start, |stroke| stroke + MIN_GAP_PX);
            let right = Some(right).filter(|x| x + text_width <= limit);
            let left = Some(anchor - ANCHOR_OFFSET_PX - text_width)
                .filter(|x| next.is_none() && crossed(*x).is_none());
            let x = right
                .or(left)
                .filter(|x| *x >= occupied_until + MIN_GAP_PX)?;
            Some((x, text_width, text.clone()))
        });
        out.push(found.map(|(x, text_width, text)| {
            occupied_until = x + text_width;
            PlacedLabel { x, text }
        }));
    }
    out
}

/// Returns the indexes of a subset of the ascending `pixels` that are at least `min_distance` apart. Selection starts at the end,
/// so the newest positions are retained.
#[must_use]
pub fn thin_out(pixels: &[f64], min_distance: f64) -> Vec<usize> {
    let mut retained: Vec<usize> = Vec::new();
    for index in (0..pixels.len()).rev() {
        let clear = retained
            .last()
            .is_none_or(|k| pixels[*k] - pixels[index] >= min_distance);
        if clear {
            retained.push(index);
        }
    }
    retained.reverse();
    retained
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(all: &[&str]) -> Vec<String> {
        all.iter().map(|t| (*t).to_owned()).collect()
    }

    fn no_two_overlap(placed: &[Option<PlacedLabel>]) {
        let visible: Vec<&PlacedLabel> = placed.iter().flatten().collect();
        for pair in visible.windows(2) {
            let end = pair[0].x + width(&pair[0].text);
            assert!(end + MIN_GAP_PX <= pair[1].x + 1e-9, "{pair:?}");
        }
    }

    #[test]
    fn texts_that_would_lie_over_each_other_are_written_shorter_or_left_out() {
        let anchors = [
            (0.0, texts(&["valid, reminder at 90 d", "valid"])),
            (100.0, texts(&["expiring, 30 d", "30 d"])),
            (140.0, texts(&["15 d"])),
            (150.0, texts(&["7 d"])),
            (180.0, texts(&["grace, 14 d", "grace"])),
        ];
        let placed = arrange(&anchors, 400.0, None);
        no_two_overlap(&placed);
        let labels: Vec<Option<&str>> = placed
            .iter()
            .map(|p| p.as_ref().map(|p| p.text.as_str()))
            .collect();
        assert_eq!(
            labels,
            [
                Some("valid"),
                Some("30 d"),
                None,
                Some("7 d"),
                Some("grace, 14 d")
            ]
        );
    }

    #[test]
    fn the_last_text_stands_left_of_its_pixel_where_the_line_is_over() {
        let placed = arrange(
            &[(20.0, texts(&["v36"])), (630.0, texts(&["v42"]))],
            640.0,
            None,
        );
        let last = placed[1].as_ref().expect("there is room on the left");
        assert!(last.x + width("v42") < 630.0, "{last:?}");
        // If another label occupies the space on the left, the last label is omitted.
        let crowded = arrange(
            &[(590.0, texts(&["v41"])), (630.0, texts(&["v42"]))],
            640.0,
            None,
        );
        no_two_overlap(&crowded);
        assert!(crowded[0].is_some() && crowded[1].is_none(), "{crowded:?}");
    }

    #[test]
    fn a_text_begins_behind_a_stroke_that_would_cross_it() {
        let anchors = [
            (100.0, texts(&["expiring, 30 d"])),
            (300.0, texts(&["15 d"])),
        ];
        let placed = arrange(&anchors, 400.0, Some(120.0));
        let first = placed[0].as_ref().expect("there is room behind the stroke");
        assert!(first.x > 120.0, "{first:?}");
        let none = arrange(&anchors, 400.0, Some(250.0));
        assert_eq!(
            none[0].as_ref().map(|p| p.x),
            Some(100.0 + ANCHOR_OFFSET_PX)
        );
    }

    #[test]
    fn thinning_out_retains_the_newest_of_close_positions() {
        assert_eq!(thin_out(&[10.0, 15.0, 40.0, 45.0, 50.0], 13.0), [1, 4]);
        assert!(thin_out(&[], 13.0).is_empty());
    }
}
