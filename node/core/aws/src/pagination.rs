//! Splits the result of a list operation into pages.

/// Returns the requested page size, limited to `max`. `max` is also the default.
pub fn limit(requested: Option<impl TryInto<usize>>, max: usize) -> usize {
    requested.and_then(|limit| limit.try_into().ok()).map_or(max, |limit: usize| limit.min(max))
}

/// Returns the first `limit` items. If more follow, also returns a pagination token, which the function `token` derives
/// from the page's last item. In the next request, the caller skips the items up to that token.
pub fn page<T>(
    items: impl IntoIterator<Item = T>,
    limit: usize,
    token: impl FnOnce(&T) -> String,
) -> (Vec<T>, Option<String>) {
    let mut items = items.into_iter().fuse();
    let page: Vec<T> = items.by_ref().take(limit).collect();
    let next = items.next().and(page.last()).map(token);
    (page, next)
}

/// A requested page of a list whose pagination token is the number of items to skip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetPage {
    from: usize,
    limit: usize,
}

impl OffsetPage {
    /// Parses a request's pagination token. Returns `None` if it is malformed, because each service has its own error
    /// for that.
    pub fn new(token: Option<&str>, limit: usize) -> Option<OffsetPage> {
        Some(OffsetPage { from: token.map_or(Ok(0), str::parse::<usize>).ok()?, limit })
    }

    /// Returns the page's items, and the next token if more follow.
    pub fn select<T>(self, all: impl IntoIterator<Item = T>) -> (Vec<T>, Option<String>) {
        page(all.into_iter().skip(self.from), self.limit, |_| (self.from + self.limit).to_string())
    }
}
