// The handling of damaged SST files for which the Rust bindings have no calls. See ffi.rs and docs/design/disks.md.
//
// This file uses two of RocksDB's internal headers, because no public call can delete a file of level 0 without reading
// it. `DeleteFilesInRange` skips that level, and a file leaves it unread only if no other file there overlaps it.

#include <cstdint>
#include <cstdio>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "db/column_family.h"
#include "db/db_impl/db_impl.h"
#include "rocksdb/listener.h"
#include "rocksdb/sst_file_reader.h"
#include "rocksdb/table.h"
#include "rocksdb/utilities/object_registry.h"
#include "rocksdb/version.h"

static_assert(ROCKSDB_MAJOR == 11 && ROCKSDB_MINOR == 8,
              "compare Handle with db/c.cc, and stator_remove_file with DBImpl::DeleteFilesInRanges");

using namespace rocksdb;

// The first field of `rocksdb_column_family_handle_t`, which is private to RocksDB's db/c.cc.
struct Handle {
  ColumnFamilyHandle* rep;
};

// Must match `Outcome` in ffi.rs.
struct Outcome {
  enum Code : uint8_t { kOk, kDamaged, kBusy, kFailed } code;
  char message[511];
};

namespace {

// Keeps the database writable when a compaction meets a damaged file. RocksDB then repeats it once a second.
class DamageListener final : public EventListener {
 public:
  static constexpr const char* kName = "StatorDamageListener";

  const char* Name() const override { return kName; }

  void OnBackgroundError(BackgroundErrorReason reason, Status* error) override {
    if (reason == BackgroundErrorReason::kCompaction && error->IsCorruption()) {
      *error = Status::OK();
    }
  }

  void OnCompactionCompleted(DB*, const CompactionJobInfo& job) override {
    if (job.status.IsCorruption()) {
      std::lock_guard lock(mutex_);
      inputs_.clear();
      for (const CompactionFileInfo& file : job.input_file_infos) {
        inputs_.push_back(file.file_number);
      }
    }
  }

  bool TakeInput(uint64_t* number) {
    std::lock_guard lock(mutex_);
    if (inputs_.empty()) {
      return false;
    }
    *number = inputs_.back();
    inputs_.pop_back();
    return true;
  }

 private:
  std::mutex mutex_;
  // The input files of the last compaction that failed.
  std::vector<uint64_t> inputs_;
};

DBImpl* DatabaseOf(const Handle* family) { return static_cast<ColumnFamilyHandleImpl*>(family->rep)->db(); }

void Report(const Status& status, Outcome* outcome) {
  outcome->code = status.ok()                             ? Outcome::kOk
                  : status.IsCorruption()                 ? Outcome::kDamaged
                  : status.IsBusy() || status.IsAborted() ? Outcome::kBusy
                                                          : Outcome::kFailed;
  std::snprintf(outcome->message, sizeof outcome->message, "%s", status.ToString().c_str());
}

Status RemoveFile(DBImpl* db, uint64_t number) {
  std::unique_ptr<FSDirectory> directory;
  if (Status opened = db->GetFileSystem()->NewDirectory(db->GetName(), {}, &directory, nullptr); !opened.ok()) {
    return opened;
  }
  InstrumentedMutexLock lock(db->mutex());
  int level;
  FileMetaData* file;
  ColumnFamilyData* family;
  if (!db->GetVersionSet()->GetMetadataForFile(number, &level, &file, &family).ok()) {
    return Status::OK();
  }
  if (file->being_compacted) {
    return Status::Busy();
  }
  // The mutex is released while the manifest is written. Meanwhile the flag keeps compactions away from the file, and
  // the reference keeps `file` alive.
  Version* version = family->current();
  version->Ref();
  file->being_compacted = true;
  VersionEdit edit;
  edit.SetColumnFamily(family->GetID());
  edit.DeleteFile(level, number);
  Status status =
      db->GetVersionSet()->LogAndApply(family, ReadOptions(), WriteOptions(), &edit, db->mutex(), directory.get());
  file->being_compacted = false;
  version->Unref();
  return status;
}

}  // namespace

// Only an allocation can throw in these functions, which ends the process as it does in Rust.
extern "C" {

void stator_register_damage_listener() noexcept {
  auto create = [](const std::string&, std::unique_ptr<EventListener>* listener, std::string*) {
    *listener = std::make_unique<DamageListener>();
    return listener->get();
  };
  ObjectLibrary::Default()->AddFactory<EventListener>(DamageListener::kName, create);
}

bool stator_take_failed_input(const Handle* family, uint64_t* number) noexcept {
  const auto& listeners = DatabaseOf(family)->immutable_db_options().listeners;
  return !listeners.empty() && static_cast<DamageListener*>(listeners.front().get())->TakeInput(number);
}

void stator_verify_file(const Handle* family, uint64_t number, Outcome* outcome) noexcept {
  DBImpl* db = DatabaseOf(family);
  BlockBasedTableOptions blocks;
  blocks.no_block_cache = true;
  Options options;
  options.env = db->GetEnv();
  options.table_factory.reset(NewBlockBasedTableFactory(blocks));
  SstFileReader reader(options);
  Status status = reader.Open(MakeTableFileName(db->GetName(), number));
  Report(status.ok() ? reader.VerifyChecksum() : status, outcome);
}

void stator_remove_file(const Handle* family, uint64_t number, Outcome* outcome) noexcept {
  Report(RemoveFile(DatabaseOf(family), number), outcome);
}

void stator_merge_level_0(const Handle* family, const uint64_t* numbers, size_t count, Outcome* outcome) noexcept {
  std::vector<std::string> names;
  for (size_t at = 0; at < count; at++) {
    names.push_back(MakeTableFileName(numbers[at]));
  }
  Report(DatabaseOf(family)->CompactFiles(CompactionOptions(), family->rep, names, 0), outcome);
}

}  // extern "C"
