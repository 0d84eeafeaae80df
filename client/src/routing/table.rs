//! The routes that a client has learned: for each table, its partition key name and the nodes of its token ranges.

use crate::Address;
use stator_item::Token;
use std::{
    collections::{BTreeMap, HashMap},
    ops::RangeInclusive,
};

/// Maximum number of tables. Each takes at most about 3 KiB, including its name and its key's name.
const TABLES_MAX: usize = 1_024;
/// Maximum number of routes in all tables. Each takes at most about 200 bytes, because addresses are shared.
const ROUTES_MAX: usize = 32_768;

/// Takes at most about 10 MiB. A full routing table is cleared, because relearning a route costs only one forwarded
/// request. That also frees the routes of deleted tables.
#[derive(Default, Debug)]
pub(super) struct RoutingTable {
    tables: HashMap<String, TableRoutes>,
}

#[derive(Default, Debug)]
struct TableRoutes {
    /// The name of the partition key attribute.
    key: String,
    /// The routes by their first token. Their ranges never overlap.
    routes: BTreeMap<Token, Route>,
}

#[derive(Debug)]
struct Route {
    last: Token,
    nodes: Box<[Address]>,
}

impl RoutingTable {
    /// Returns the name of the table's partition key attribute.
    pub fn key(&self, table: &str) -> Option<&str> {
        self.tables.get(table).map(|known| known.key.as_str())
    }

    /// Returns the nodes of the partition that owns the token, starting with its leader.
    pub fn nodes(&self, table: &str, token: Token) -> Option<&[Address]> {
        let (_, route) = self.tables.get(table)?.routes.range(..=token).next_back()?;
        (token <= route.last).then_some(&*route.nodes)
    }

    /// Adds a route, which replaces all routes that overlap it. Those belong to partitions that were split or merged.
    pub fn insert(&mut self, table: &str, key: &str, tokens: &RangeInclusive<Token>, nodes: Box<[Address]>) {
        self.remove(table, tokens);
        let has_too_many_tables = self.tables.len() >= TABLES_MAX && !self.tables.contains_key(table);
        if has_too_many_tables || self.route_count() >= ROUTES_MAX {
            self.tables.clear();
        }
        let known = self.tables.entry(table.to_owned()).or_default();
        // The table is new, or was recreated with another key.
        if known.key != key {
            *known = TableRoutes { key: key.to_owned(), routes: BTreeMap::new() };
        }
        known.routes.insert(*tokens.start(), Route { last: *tokens.end(), nodes });
    }

    /// Removes every route that contains one of the tokens.
    pub fn remove(&mut self, table: &str, tokens: &RangeInclusive<Token>) {
        let Some(known) = self.tables.get_mut(table) else { return };
        while let Some((&first, route)) = known.routes.range(..=*tokens.end()).next_back()
            && route.last >= *tokens.start()
        {
            known.routes.remove(&first);
        }
    }

    fn route_count(&self) -> usize {
        self.tables.values().map(|known| known.routes.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn node(number: usize) -> Box<[Address]> {
        Box::new([Address::parse(&format!("node-{number}:8000")).expect("valid address")])
    }

    #[test]
    fn insert_with_another_key_name_discards_the_routes_of_the_table() {
        let mut routes = RoutingTable::default();
        routes.insert("orders", "old", &(Token(0)..=Token(9)), node(1));
        routes.insert("orders", "new", &(Token(10)..=Token::MAX), node(2));
        assert_eq!(routes.key("orders"), Some("new"));
        assert_eq!(routes.nodes("orders", Token(0)), None);
        assert_eq!(routes.nodes("orders", Token::MAX), Some(&*node(2)));
    }

    #[test]
    fn insert_never_exceeds_the_limits_for_tables_and_routes() {
        let (mut routes, nodes) = (RoutingTable::default(), node(1));
        for number in 0..=TABLES_MAX {
            routes.insert(&number.to_string(), "pk", &(Token::MIN..=Token::MAX), nodes.clone());
            assert!(routes.tables.len() <= TABLES_MAX);
        }
        for token in (0..=ROUTES_MAX as u64).map(Token) {
            routes.insert("orders", "pk", &(token..=token), nodes.clone());
            assert!(routes.route_count() <= ROUTES_MAX && routes.nodes("orders", token).is_some());
        }
    }

    proptest! {
        #[test]
        fn lookup_finds_exactly_the_routes_that_no_later_route_overlaps(
            ranges in prop::collection::vec((0..32_u64, 0..12_u64), 0..12),
        ) {
            let mut routes = RoutingTable::default();
            let mut model: Vec<(RangeInclusive<Token>, usize)> = Vec::new();
            for (number, (first, length)) in ranges.into_iter().enumerate() {
                let tokens = Token(first)..=Token(first + length);
                routes.insert("orders", "pk", &tokens, node(number));
                model.retain(|(old, _)| old.end() < tokens.start() || tokens.end() < old.start());
                model.push((tokens, number));
            }
            for token in (0..48).map(Token) {
                let expected = model.iter().find(|(tokens, _)| tokens.contains(&token));
                let expected = expected.map(|(_, number)| node(*number));
                prop_assert_eq!(routes.nodes("orders", token), expected.as_deref());
            }
        }
    }
}
