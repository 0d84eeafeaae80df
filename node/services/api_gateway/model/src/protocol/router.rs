//! Selects the stage and the route of a request.
//!
//! Source: API Gateway Developer Guide, "Routing API requests" and "Set up a proxy resource".
//!
//! An API may have both `/pets/{id}` and `/pets/{proxy+}`. matchit 0.9 reports such a pair as a conflict, so it cannot
//! do the matching.

use crate::{
    protocol::{Context, GatewayError, Request, path, request::is_supported_method},
    state::{ANY_METHOD, AuthorizationType, ControlError, DEFAULT, Route},
};
use std::collections::BTreeMap;

/// The maximum number of segments in a path template. It bounds the recursion over the tree.
const SEGMENTS_MAX: usize = 64;
const AMBIGUOUS_PATH: GatewayError =
    GatewayError::BadRequest("The path is ambiguous: remove encoded or extra slashes, and ;");

/// Returns the stage that the first segment of the path names, or else the stage `$default`, which only HTTP APIs have.
/// A request to a custom domain can reach only its mapped stage.
///
/// Fails with `BadRequest` if the normalized path names another stage. A backend that removes that name from
/// `/prod%2Fadmin` would serve `/admin`, which was never routed.
pub fn select_stage<'s, T>(stages: &'s BTreeMap<String, T>, request: &Request) -> Result<&'s T, GatewayError> {
    if let Some(mapped) = &request.mapped_stage {
        return stages.get(&mapped.name).ok_or(GatewayError::UnknownEndpoint);
    }
    let named = |path: &str| stages.get(&*path::decode(path::split_first(path).0));
    if let Some(stage) = named(request.path()) {
        return Ok(stage);
    }
    let default = stages.get(DEFAULT).ok_or(GatewayError::UnknownEndpoint)?;
    if stages.len() > 1 && path::normalized_forms(request.path()).any(|form| named(&form).is_some()) {
        return Err(AMBIGUOUS_PATH);
    }
    Ok(default)
}

/// A segment of a path template.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Segment<'t> {
    Literal(&'t str),
    /// `{name}`, which matches one non-empty segment.
    Variable(&'t str),
    /// `{name+}`, which matches the non-empty rest of the path.
    Greedy(&'t str),
}

impl<'t> Segment<'t> {
    fn new(text: &'t str) -> Segment<'t> {
        match text.strip_prefix('{').and_then(|text| text.strip_suffix('}')) {
            Some(name) => name.strip_suffix('+').map_or(Segment::Variable(name), Segment::Greedy),
            None => Segment::Literal(text),
        }
    }
}

/// Parses a template such as `/pets/{id}`. The root `/` is one empty literal. The error names the violated rule.
pub fn parse_template(template: &str) -> Result<Vec<Segment<'_>>, ControlError> {
    let invalid = |rule: &str| Err(ControlError::BadRequest(format!("The path {template} is invalid: {rule}.")));
    let segments: Vec<Segment<'_>> = template.split('/').skip(1).take(SEGMENTS_MAX + 1).map(Segment::new).collect();
    if segments.len() > SEGMENTS_MAX {
        return invalid(&format!("it can have at most {SEGMENTS_MAX} segments"));
    }
    if path::check(template).is_err() || !path::is_normalized(template) {
        return invalid("it must start with a slash, and have no empty segment, dot segment or invalid escape");
    }
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    for (index, segment) in segments.iter().enumerate() {
        match *segment {
            Segment::Literal(text) if text.contains(['{', '}', '?', '#', ' ']) => {
                return invalid("a variable must be a whole segment, and spaces, ? and # are not allowed");
            }
            Segment::Literal(_) => {}
            Segment::Greedy(_) if index + 1 < segments.len() => return invalid("a greedy variable must come last"),
            Segment::Variable(name) | Segment::Greedy(name) => {
                if name.is_empty() || !is_name(name) || segments[..index].contains(&Segment::Variable(name)) {
                    return invalid("each variable needs a unique name of letters, digits, '.', '_' and '-'");
                }
            }
        }
    }
    Ok(segments)
}

/// The routes of a deployment, each with a value such as its compiled integration.
#[derive(Debug)]
pub struct Router<T> {
    routes: Vec<(Route, T)>,
    root: Node,
    default: Option<usize>,
}

/// Indexes of routes, by method.
type Methods = BTreeMap<String, usize>;

#[derive(Debug, Default)]
struct Node {
    /// The routes that end at this node.
    methods: Methods,
    /// By decoded segment.
    literals: BTreeMap<String, Node>,
    variable: Option<Box<Node>>,
    greedy: Methods,
}

impl<T> Router<T> {
    /// Compiles routes. Fails if a method or a template is invalid, or if two routes match the same requests.
    pub fn new(routes: impl IntoIterator<Item = (Route, T)>) -> Result<Router<T>, ControlError> {
        let routes: Vec<(Route, T)> = routes.into_iter().collect();
        let (mut root, mut default) = (Node::default(), None);
        for (index, (Route { method, path, .. }, _)) in routes.iter().enumerate() {
            let previous = if path == DEFAULT {
                default.replace(index)
            } else if method.is_empty() {
                // A WebSocket route is found by its key.
                None
            } else if method == ANY_METHOD || is_supported_method(method) {
                root.entry(&parse_template(path)?).insert(method.clone(), index)
            } else {
                return Err(ControlError::BadRequest(format!("Invalid HTTP method specified: {method}")));
            };
            if let Some(previous) = previous {
                let other = &routes[previous].0.path;
                return Err(ControlError::Conflict(format!("The route {method} {path} conflicts with {other}.")));
            }
        }
        Ok(Router { routes, root, default })
    }

    /// Returns the values of all routes.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.routes.iter().map(|(_, value)| value)
    }

    /// Returns the route of a WebSocket API with this key.
    pub(crate) fn by_key(&self, key: &str) -> Option<&(Route, T)> {
        self.routes.iter().find(|(route, _)| route.path == key)
    }

    /// Finds the request's route, stores it and its path parameters in `context`, and returns it with its value.
    ///
    /// Fails with `NoRoute`, or with `BadRequest` if a backend that normalizes slashes would read the path as that of a
    /// route with other access restrictions, as with `/admin%2Fusers` on an open `/{proxy+}`.
    pub fn route<'a>(&'a self, context: &mut Context<'a>) -> Result<(&'a Route, &'a T), GatewayError> {
        if let Some(event) = &context.request.socket {
            let (route, value) = self.by_key(event.route_key()).ok_or(GatewayError::NoRoute)?;
            context.route = Some(route);
            return Ok((route, value));
        }
        let (method, mut rest) = (context.request.method.as_str(), context.routed_path());
        let find = |path: &str| self.routes.get(self.root.find(method, path).or(self.default)?);
        let (route, value) = find(rest).ok_or(GatewayError::NoRoute)?;
        if path::normalized_forms(rest).filter_map(|path| find(&path)).any(|(other, _)| bypasses(route, other)) {
            return Err(AMBIGUOUS_PATH);
        }
        context.route = Some(route);
        context.path_parameters.clear();
        for segment in route.path.split('/').skip(1).map(Segment::new) {
            let (first, tail) = path::split_first(rest);
            match segment {
                Segment::Literal(_) => {}
                Segment::Variable(name) => context.path_parameters.push((name, first)),
                Segment::Greedy(name) => context.path_parameters.push((name, rest.get(1..).unwrap_or_default())),
            }
            rest = tail;
        }
        Ok((route, value))
    }
}

/// Returns whether `route` lacks an access restriction or the validation of `other`.
fn bypasses(route: &Route, other: &Route) -> bool {
    // A Lambda authorizer may decide by the route, so even the same one would check the wrong rules.
    let has_same_authorization = route.authorization == other.authorization
        && route.authorizer_id == other.authorizer_id
        && route.scopes == other.scopes
        && (other.authorization != AuthorizationType::Custom || std::ptr::eq(route, other));
    (other.authorization != AuthorizationType::None && !has_same_authorization)
        || (other.api_key_required && !route.api_key_required)
        || (other.validator_id.is_some() && !std::ptr::eq(route, other))
}

impl Node {
    fn entry(&mut self, segments: &[Segment<'_>]) -> &mut Methods {
        match segments {
            [] => &mut self.methods,
            [Segment::Literal(text), rest @ ..] => {
                self.literals.entry(path::decode(text).into()).or_default().entry(rest)
            }
            [Segment::Variable(_), rest @ ..] => self.variable.get_or_insert_default().entry(rest),
            [Segment::Greedy(_), ..] => &mut self.greedy,
        }
    }

    /// Tries the literal, the variable and the greedy variable in turn. Each node is visited at most once.
    fn find(&self, method: &str, path: &str) -> Option<usize> {
        let select = |methods: &Methods| methods.get(method).or_else(|| methods.get(ANY_METHOD)).copied();
        if path.is_empty() {
            return select(&self.methods);
        }
        let (segment, rest) = path::split_first(path);
        let literal = self.literals.get(&*path::decode(segment)).and_then(|child| child.find(method, rest));
        literal
            .or_else(|| self.variable.as_ref().filter(|_| !segment.is_empty())?.find(method, rest))
            .or_else(|| select(&self.greedy).filter(|_| path != "/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{
        EndpointKind::{self, Http, Rest},
        testing::{request, route, stage},
    };
    use proptest::{collection, prelude::*, sample::select};

    /// Returns the key of the matching route, followed by the values of its variables. `/admin/*` needs a signature.
    fn find(kind: EndpointKind, keys: &[&str], line: &str) -> Result<String, GatewayError> {
        let access = |key: &str| if key.contains("admin") { AuthorizationType::Iam } else { AuthorizationType::None };
        let router =
            Router::new(keys.iter().map(|key| (Route { authorization: access(key), ..route(key) }, ()))).unwrap();
        let (request, stage) = (request(&line.replace(' ', " /prod"), &[]), stage(kind));
        let mut context = Context::new(&request, &stage);
        router.route(&mut context)?;
        Ok(context.path_parameters.iter().fold(context.route_key().into_owned(), |all, (_, value)| all + " " + value))
    }

    #[test]
    fn route_backtracks_over_both_path_and_method() {
        let keys = ["PATCH /users/me", "GET /users/{id}", "OPTIONS /a", "ANY /{proxy+}"];
        for (line, expected) in [
            ("GET /users/me", "GET /users/{id} me"),
            ("PATCH //users/%6De/", "PATCH /users/me"),
            ("GET /users/a%2Fb", "GET /users/{id} a%2Fb"),
            ("HEAD /users/1", "ANY /{proxy+} users/1"),
            ("GET /a", "ANY /{proxy+} a"),
        ] {
            assert_eq!(find(Rest, &keys, line).unwrap(), expected);
        }
        assert_eq!(find(Rest, &keys, "GET /"), Err(GatewayError::NoRoute));
    }

    #[test]
    fn route_rejects_slashes_that_would_avoid_a_protected_route() {
        for line in [
            "GET /admin%2fusers",
            "GET /admin//users",
            "GET /admin/users/",
            "GET /%2Fadmin/users",
            "GET /admin;a/users",
            "GET /admin%5cusers",
            "GET /admin%3bx/users",
            "GET /admin%2Fusers;x",
            "GET /admin;x/1%2Fx/delete",
            "GET /admin/1%2Fx/delete/",
        ] {
            let result = find(Http, &["GET /admin/users", "GET /admin/{id}/delete", DEFAULT], line);
            assert!(matches!(result, Err(GatewayError::BadRequest(_))), "{line}");
        }
        assert_eq!(find(Http, &["GET /admin/users", DEFAULT], "GET /a%2Fb//").unwrap(), DEFAULT);
    }

    #[test]
    fn route_rejects_encoded_slashes_that_would_fill_a_protected_greedy_variable() {
        assert_eq!(find(Http, &["GET /{id}", "GET /{id}/{admin+}"], "GET /1%2F%2F"), Err(AMBIGUOUS_PATH));
        assert_eq!(find(Http, &[DEFAULT, "GET /a/{admin+}"], "GET /%2Fa//"), Err(AMBIGUOUS_PATH));
    }

    #[test]
    fn new_rejects_invalid_and_equivalent_routes() {
        for key in ["a", "/a/", "/..", "/{a+}/b", "/{}", "/a{b}", "/{a}/{a+}", "get /", "/{y}", &"/a".repeat(65)] {
            assert!(Router::new([(route("/{x}"), ()), (route(key), ())]).is_err(), "{key}");
        }
    }

    #[test]
    fn select_stage_prefers_the_named_stage_to_the_default() {
        let stages = BTreeMap::from([("prod".to_owned(), 1), (DEFAULT.to_owned(), 2)]);
        for (line, expected) in [("GET /prod", 1), ("GET //%70rod/a", 1), ("GET /production", 2)] {
            assert_eq!(select_stage(&stages, &request(line, &[])), Ok(&expected));
        }
        assert_eq!(select_stage(&stages, &request("GET /prod%2Fa", &[])), Err(AMBIGUOUS_PATH));
    }

    /// Matches one route. Returns its rank, of which the lowest wins, and the result that [`find`] should give.
    fn match_naively(key: &str, method: &str, path: &[&str]) -> Option<(Vec<u8>, String)> {
        let route = route(key);
        let (mut rank, mut result, mut rest) = (Vec::new(), key.to_owned(), path);
        for part in route.path.split('/').filter(|part| !part.is_empty()) {
            let values = rest.split_off(..if part.contains('+') { rest.len().max(1) } else { 1 })?;
            if part.contains('{') {
                result = result + " " + &values.join("/");
            } else if values != [part] {
                return None;
            }
            rank.push(u8::from(part.contains('{')) + u8::from(part.contains('+')));
        }
        rank.push(u8::from(route.method == ANY_METHOD));
        (rest.is_empty() && [method, ANY_METHOD].contains(&route.method.as_str())).then_some((rank, result))
    }

    fn route_keys() -> impl Strategy<Value = String> {
        let parts = collection::vec(select(vec!["a", "b", "{#}"]), 0..3);
        (select(vec!["GET", "PUT", "ANY"]), parts, any::<bool>()).prop_map(|(method, mut parts, is_greedy)| {
            parts.extend(is_greedy.then_some("{#+}"));
            let parts: Vec<_> = parts.iter().zip(["x", "y", "z"]).map(|(part, name)| part.replace('#', name)).collect();
            format!("{method} /{}", parts.join("/"))
        })
    }

    proptest! {
        #[test]
        fn route_agrees_with_a_matcher_that_tries_every_route(
            keys in collection::btree_set(route_keys(), 0..20),
            method in select(vec!["GET", "POST"]),
            path in collection::vec(select(vec!["a", "b", "c"]), 0..5),
        ) {
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let expected = keys.iter().filter_map(|key| match_naively(key, method, &path)).min().map(|best| best.1);
            prop_assert_eq!(find(Rest, &keys, &format!("{method} /{}", path.join("/"))).ok(), expected);
        }
    }
}
