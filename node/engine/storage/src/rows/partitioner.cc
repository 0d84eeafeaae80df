// Ends a file of change records where the next partition's records begin. Each partition appends to its own end of the
// key space, so a file with one partition's records overlaps no older file, and moves down without a rewrite.
//
// RocksDB's own `SstPartitionerFixedPrefixFactory` has no minimum size. With 500 quiet partitions, each compaction
// writes 500 tiny files that are never merged. See docs/design/storage.md.

#include <cstdint>
#include <memory>
#include <string>

#include "rocksdb/sst_partitioner.h"
#include "rocksdb/utilities/object_registry.h"

namespace {

// Must match `PARTITIONER` in options.rs.
constexpr char kName[] = "StatorChanges";
// A key starts with its partition's id.
constexpr size_t kPrefixBytes = 8;
constexpr uint64_t kFileBytesMin = 4 << 20;

class Partitioner : public rocksdb::SstPartitioner {
 public:
  const char* Name() const override { return kName; }

  rocksdb::PartitionerResult ShouldPartition(const rocksdb::PartitionerRequest& request) override {
    const bool is_due = request.current_output_file_size >= kFileBytesMin &&
                        request.prev_user_key->difference_offset(*request.current_user_key) < kPrefixBytes;
    return is_due ? rocksdb::kRequired : rocksdb::kNotRequired;
  }

  bool CanDoTrivialMove(const rocksdb::Slice&, const rocksdb::Slice&) override { return true; }
};

class Factory : public rocksdb::SstPartitionerFactory {
 public:
  const char* Name() const override { return kName; }

  std::unique_ptr<rocksdb::SstPartitioner> CreatePartitioner(const rocksdb::SstPartitioner::Context&) const override {
    return std::make_unique<Partitioner>();
  }
};

}  // namespace

// Makes the partitioner available to option strings. Thread-safe and idempotent.
extern "C" void stator_register_partitioner() {
  [[maybe_unused]] static const bool is_registered = [] {
    rocksdb::ObjectLibrary::Default()->AddFactory<rocksdb::SstPartitionerFactory>(
        kName, [](const std::string&, std::unique_ptr<rocksdb::SstPartitionerFactory>* owner, std::string*) {
          *owner = std::make_unique<Factory>();
          return owner->get();
        });
    return true;
  }();
}
