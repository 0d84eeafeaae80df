# Generates the admin API's messages from the nodes' own definitions.
version: v2
clean: true
inputs:
  - directory: ../proto
    paths: [../proto/stator/console.proto, ../proto/stator/faults.proto, ../proto/stator/usage.proto]
plugins:
  - local: protoc-gen-es
    out: src/generated
    include_imports: true
    opt: [target=ts, import_extension=ts]
