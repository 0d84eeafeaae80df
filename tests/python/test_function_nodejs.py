"""Functions in Node.js: the bootstrap's connection to the Runtime API, and uncaught errors."""

import json

from web import Function


def invoke(function, event):
    payload = json.dumps(event, ensure_ascii=False).encode()
    return json.load(function.client.invoke(FunctionName=function.name, Payload=payload)["Payload"])


def test_events_that_span_several_reads_arrive_unchanged(one_node):
    function = Function(one_node, "exports.handle = async (event) => event", "app.js")
    for length in (0, 21_800, 1_000_000, 1):
        assert invoke(function, "€" * length) == "€" * length


def test_handler_that_replaces_the_http_client_still_returns_its_result(one_node):
    code = "require('http').request = undefined; exports.handle = async (event) => event"
    assert invoke(Function(one_node, code, "app.js"), 1) == 1


def test_unhandled_rejection_after_the_response_does_not_fail_the_next_invocation(one_node):
    code = """
    exports.handle = async (event) => {
      await new Promise((wake) => setTimeout(wake, 20));
      Promise.reject(new Error('late'));
      return event;
    }"""
    function = Function(one_node, code, "app.js")
    assert [invoke(function, number) for number in range(4)] == [0, 1, 2, 3]
