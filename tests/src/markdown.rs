//! Takes the examples out of the manual's pages, so that tests run them as they are written.

/// The contents of the fenced code blocks in this language, in their order.
pub fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}
