"""Checks the generator of the AWS APIs' wire layers, and that its checked-in output is up to date."""

import re
import sys

import counts
import pytest

sys.path.append(str(counts.ROOT / "node/core/aws/generator"))

import generate  # noqa: E402
import patterns  # noqa: E402
import rust_syntax  # noqa: E402
import task_models  # noqa: E402


@pytest.mark.parametrize("settings", generate.all_settings(), ids=lambda path: path.parts[-3])
def test_generated_files_match_the_pinned_models(settings):
    checked_in = {path: path.read_text() for path in (settings.parent / "generated").iterdir()}
    assert checked_in == generate.generate(settings), "the generated files are out of date: run `make generate`"


def test_page_of_refused_and_ineffective_parameters_matches_the_marks():
    assert generate.PAGE.read_text() == generate.page(), "the page is out of date: run `make generate`"


def production_code(service):
    """Returns the hand-written Rust in a service's folder, without tests and comments."""
    texts = [
        re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", path.read_text())[0]
        for path in service.glob("*/src/**/*.rs")
        if not {"generated", "tests", "tests.rs", "fuzz", "fuzz.rs"} & set(path.relative_to(service).parts)
    ]
    return re.sub(r"(?m)^\s*//.*", "", "\n".join(texts))


@pytest.mark.parametrize("path", generate.all_settings(), ids=lambda path: path.parts[-5])
def test_member_marked_as_used_is_read_by_its_service(path):
    (api, settings), code = generate.load(path), production_code(path.parents[3])
    fields = set(re.findall(r"\.((?:r#)?\w+)\b(?!\()", code))
    for shape, pattern in re.findall(r"(\w+) \{([^{}]*)\}\)*\s*(?:=|in\b|if\b|\|)", code):
        fields.update(re.findall(r"[\w#]+", pattern) if shape in api.read else [])
    # The code reads a few members by name from the request, such as the labels in a path.
    strings = set(re.findall(r'"(\w+)"', code))
    unread = [
        f"{shape}.{name}"
        for shape, members in settings["used"].items()
        for name in members
        if rust_syntax.field(name) not in fields
        and api.shapes[shape]["members"][name].get("locationName", name) not in strings
        and name != api.shapes[shape].get("payload")
    ]
    assert not unread


KEY_ID = {"DescribeKeyRequest": ["KeyId"]}


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"used": KEY_ID}, "DescribeKeyRequest.GrantTokens has no mark"),
        ({"used": KEY_ID, "ignored": {"DescribeKeyRequest": ["GrantTokens"]}}, "GrantTokens has no mark"),
        ({"used": KEY_ID, "substitutes": {"DescribeKeyRequest": "EnableKeyRequest"}}, "GrantTokens has no mark"),
        ({"used": KEY_ID, "unsupported": KEY_ID}, "KeyId has several marks"),
        ({"used": KEY_ID, "refused": {"Always.": ["DescribeKeyRequest.KeyId"]}}, "KeyId has several marks"),
        ({"used": {"KeyMetadata": ["Arn"]}}, "KeyMetadata.Arn is marked, but no request"),
        ({"no_effect": {"": ["DescribeKeyRequest.GrantTokens"]}}, "must be a sentence"),
    ],
)
def test_code_generator_rejects_missing_and_invalid_marks(tmp_path, monkeypatch, settings, problem):
    monkeypatch.setattr(generate.tomllib, "loads", lambda _: {"model": "kms", "operations": ["DescribeKey"]} | settings)
    (tmp_path / "api.toml").touch()
    with pytest.raises(generate.ModelError, match=problem):
        generate.generate(tmp_path / "api.toml")


def test_models_of_workflow_tasks_match_the_pinned_models():
    assert task_models.OUTPUT.read_text() == task_models.generate(), "the file is out of date: run `make generate`"


def test_every_crate_with_generated_code_has_a_generator_settings_file():
    crates = sorted(path.parent for path in counts.ROOT.glob("node/services/*/*/src/*/generated"))
    assert crates and crates == [path.parent for path in generate.all_settings()]


@pytest.mark.parametrize(
    ("pattern", "accepted", "rejected"),
    [
        (r"[a-z0-9-_]+", ["a-_9"], ["", "A", ":", "a\n"]),
        (r"a|b", ["a", "b"], ["ab"]),
        (r"(?!^[0-9]+$)([a-z0-9]+)", ["1a"], ["12"]),
        (r"[a-z\.]*(?<!\.)", ["a.b"], ["a."]),
        (r"\p{Print}+", ["a ~"], ["\t", "\xe9"]),
        (r"[\u0020-\uD7FF\uD800\uDC00-\uDBFF\uDFFF\t]*", ["\t\xe9\U0001f600"], ["\0", "\uffff"]),
    ],
)
def test_translated_regex_matches_the_same_strings_as_the_original(pattern, accepted, rejected):
    def search(expression, text):
        python = re.sub(r"\\x\{(\w+)\}", lambda found: f"\\U{int(found[1], 16):08x}", expression).replace("$", r"\Z")
        return re.search(python, text)

    allowed, *denied = patterns.translate(pattern)
    for text in accepted + rejected:
        matches = bool(search(allowed, text)) and not any(search(expression, text) for expression in denied)
        assert matches == (text in accepted), text


@pytest.mark.parametrize("pattern", [r"a(?=b)", r"(?!a)b|c", r"(a)\1", r"a*+", r"\p{Greek}", r"[a-z&&[^b]]"])
def test_regex_that_cannot_be_translated_is_rejected(pattern):
    with pytest.raises(patterns.Untranslatable):
        patterns.translate(pattern)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"model": "logs", "operations": [], "unsuported": {}}, "unknown settings"),
        ({"model": "logs", "operations": [], "ignored": {"LogGroup": ["size"]}}, "LogGroup has no members"),
        ({"model": "logs", "operations": ["StartLiveTail"]}, "not supported"),
    ],
)
def test_code_generator_rejects_settings_that_do_not_match_the_api_model(settings, words):
    with pytest.raises(generate.ModelError, match=words):
        generate.Api(settings)


@pytest.mark.parametrize(
    ("model", "operation", "expected"),
    [
        ("iam", "CreateUser", 'Field::new("Tags", &Layout::List { element: Some("member"), of: &TAG_LAYOUT })'),
        ("iam", "CreateUser", 'Field::new("CreateDate", &Layout::Timestamp)'),
        ("iam", "CreateUser", 'name: "EntityAlreadyExists"'),
        ("iam", "GetAccountSummary", 'Map { entry: Some("entry"), key: "key", value: "value", of: &Layout::Integer }'),
        ("sns", "Publish", 'key: "Name", value: "Value", of: &MESSAGE_ATTRIBUTE_VALUE_LAYOUT'),
        ("sdb", "ListDomains", 'renamed("DomainNames", "DomainName", &Layout::List { element: None, of: &Layout::Text'),
    ],
)
def test_query_protocol_gets_the_wire_names_of_the_model(model, operation, expected):
    api = generate.Api({"model": model, "operations": [operation]})
    files = [generate.module_file(api), generate.types_file(api), generate.errors_file(api)]
    assert any(expected in line for _, lines in files for line in lines)
