#!/bin/sh
# In tokenizers 1.0.1, a `Tokenizer` only describes a tokenizer. It has no `encode`, `encode_batch` or `enable_padding`,
# so code that loads a tokenizer.json and encodes with it fails with an AttributeError. Padding is an attribute, and the
# object that `compile()` returns does the encoding. As seen on 2027-01-05:
#
#     Tokenizer: encode False, encode_batch False, enable_padding False, padding True
#     CompiledTokenizer: encode True, encode_batch True
#
# When you compute embeddings with onnxruntime: call `compile()` after you have set the padding.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --no-deps tokenizers==1.0.1
cat > "$folder/methods.py" <<'PYTHON'
from tokenizers import CompiledTokenizer, Tokenizer

ENCODING = ["encode", "encode_batch"]
for kind, names in [(Tokenizer, [*ENCODING, "enable_padding", "padding"]), (CompiledTokenizer, ENCODING)]:
    print(f"{kind.__name__}:", ", ".join(f"{name} {hasattr(kind, name)}" for name in names))
PYTHON
cat > "$folder/expected" <<'TEXT'
Tokenizer: encode False, encode_batch False, enable_padding False, padding True
CompiledTokenizer: encode True, encode_batch True
TEXT
"$folder/venv/bin/python" "$folder/methods.py" | tee "$folder/seen"
diff "$folder/expected" "$folder/seen"
