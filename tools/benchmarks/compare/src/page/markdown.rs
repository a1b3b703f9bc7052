//! Replaces the marked regions of a page. Touches no file.
//!
//! A region lies between the lines `<!-- begin NAME -->` and `<!-- end NAME -->`.

use std::io;
use std::ops::Range;

fn bounds(page: &str, name: &str) -> io::Result<Range<usize>> {
    let (begin, end) = (format!("<!-- begin {name} -->"), format!("<!-- end {name} -->"));
    let is_unique = page.matches(&begin).count() == 1 && page.matches(&end).count() == 1;
    match (page.find(&begin), page.find(&end)) {
        (Some(first), Some(last)) if is_unique && first < last => Ok(first + begin.len()..last),
        _ => Err(io::Error::other(format!("the page needs one `{begin}`, and one `{end}` after it"))),
    }
}

pub fn region<'a>(page: &'a str, name: &str) -> io::Result<&'a str> {
    Ok(page[bounds(page, name)?].trim())
}

pub fn replace_region(page: &str, name: &str, content: &str) -> io::Result<String> {
    let Range { start, end } = bounds(page, name)?;
    Ok(format!("{}\n\n{}\n\n{}", &page[..start], content.trim(), &page[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "before\n<!-- begin a -->\nold\n<!-- end a -->\n<!-- begin ab -->\nkept\n<!-- end ab -->\n";

    #[test]
    fn a_replacement_changes_only_its_region() {
        let page = replace_region(PAGE, "a", "new\n").unwrap();
        assert_eq!(page, PAGE.replace("old", "\nnew\n"));
        assert_eq!(replace_region(&page, "a", "new").unwrap(), page);
        assert_eq!(region(&page, "ab").unwrap(), "kept");
    }

    #[test]
    fn missing_repeated_and_swapped_markers_are_refused() {
        for page in ["", "<!-- begin a -->", "<!-- end a --><!-- begin a -->", &PAGE.repeat(2)] {
            assert!(replace_region(page, "a", "new").is_err(), "{page}");
        }
    }
}
