#!/bin/sh
# amazon.ion 0.15.0 has two readers. The C reader, used when available, treats a double-quoted field name of `$` and
# digits as a symbol ID: the name is changed or lost, or the input is rejected. According to the Ion specification, only
# an unquoted name is a symbol ID. The Python reader keeps all three names, and both readers keep single-quoted names.
# Seen on 2026-12-25:
#
#     {"$4":1}   C: ['name']      Python: ['$4']
#     {"$0":1}   C: [None]        Python: ['$0']
#     {"$10":1}  C: IonException  Python: ['$10']
#     {'$4':1}   C: ['$4']        Python: ['$4']
#     {'$10':1}  C: ['$10']       Python: ['$10']
#
# When exporting items, whose attributes may have any name: write names in single quotes.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet amazon.ion==0.15.0
cat > "$folder/names.py" <<'PYTHON'
from amazon.ion import simpleion
from amazon.ion.exceptions import IonException

assert simpleion.c_ext, "the reader in C is not there"


def names(text, in_c):
    simpleion.c_ext = in_c
    try:
        return str(list(simpleion.loads(text)))
    except IonException:
        return "IonException"


for text in '{"$4":1}', '{"$0":1}', '{"$10":1}', "{'$4':1}", "{'$10':1}":
    print(f"{text:10} C: {names(text, True):13} Python: {names(text, False)}")
PYTHON
cat > "$folder/expected" <<'TEXT'
{"$4":1}   C: ['name']      Python: ['$4']
{"$0":1}   C: [None]        Python: ['$0']
{"$10":1}  C: IonException  Python: ['$10']
{'$4':1}   C: ['$4']        Python: ['$4']
{'$10':1}  C: ['$10']       Python: ['$10']
TEXT
"$folder/venv/bin/python" "$folder/names.py" | tee "$folder/seen"
diff "$folder/expected" "$folder/seen"
