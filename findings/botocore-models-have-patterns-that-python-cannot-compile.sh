#!/bin/sh
# The `pattern` constraints in the API models of botocore 1.44.8 are Java regular expressions, and botocore itself never
# compiles them. A tool that validates requests against the models cannot pass them to Python's `re`. In the model of
# Application Auto Scaling, the pattern of a resource id writes the supplementary planes as a range of UTF-16 surrogate
# pairs, which `re` reads as a reversed range. The pattern of a policy name uses the POSIX class `\p{Print}`. Output, as
# seen on 2026-12-28 with Python 3.11:
#
#     ResourceIdMaxLen1600: bad character range
#     PolicyName: bad escape
#
# When generating validation from the models: translate the patterns, as node/core/aws/generator/patterns.py does.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet botocore==1.44.8
cat > "$folder/patterns.py" <<'PYTHON'
import re

from botocore.loaders import Loader

shapes = Loader().load_service_model("application-autoscaling", "service-2")["shapes"]
for name in "ResourceIdMaxLen1600", "PolicyName":
    try:
        re.compile(shapes[name]["pattern"])
        print(f"{name}: compiles")
    except re.error as error:
        print(f"{name}:", error.msg.partition(" \\")[0])
PYTHON
cat > "$folder/expected" <<'TEXT'
ResourceIdMaxLen1600: bad character range
PolicyName: bad escape
TEXT
"$folder/venv/bin/python" "$folder/patterns.py" | tee "$folder/seen"
diff "$folder/expected" "$folder/seen"
