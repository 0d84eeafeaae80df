// A RocksDB file system that encrypts every new file, and reads both encrypted and plain files. RocksDB's own
// `EncryptedFileSystem` cannot read plain files, so only its file classes are used. All cryptography is in Rust, behind
// `Callbacks`. See ffi.rs and docs/design/encryption.md.

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "rocksdb/env.h"
#include "rocksdb/env_encryption.h"
#include "rocksdb/file_system.h"
#include "rocksdb/version.h"

static_assert(ROCKSDB_MAJOR == 11 && ROCKSDB_MINOR == 8,
              "compare rocksdb_env_t with db/c.cc, and check FileSystem for new ways to open a file");

// A copy of the private definition in RocksDB's db/c.cc. `rocksdb_env_destroy` deletes it.
struct rocksdb_env_t {
  rocksdb::Env* rep;
  bool is_default;
};

// Must match `Callbacks` in ffi.rs, which documents the functions.
struct Callbacks {
  size_t header_bytes;
  bool (*is_header)(const char* header);
  void* (*create_cipher)(const void* keys, char* header);
  void* (*open_cipher)(const void* keys, const char* header);
  void (*apply_cipher)(const void* cipher, uint64_t offset, char* data, size_t bytes);
  void (*drop_cipher)(void* cipher);
  void (*drop_keys)(void* keys);
};

namespace {

using namespace rocksdb;

// Owns the cipher of one file. RocksDB passes offsets that include the header.
class CipherStream final : public BlockAccessCipherStream {
 public:
  CipherStream(const Callbacks& callbacks, void* cipher) : callbacks_(callbacks), cipher_(cipher) {}
  CipherStream(const CipherStream&) = delete;
  CipherStream& operator=(const CipherStream&) = delete;
  ~CipherStream() override { callbacks_.drop_cipher(cipher_); }

  size_t BlockSize() override { return 16; }

  Status Encrypt(uint64_t offset, char* data, size_t bytes) override {
    if (bytes > 0) {
      callbacks_.apply_cipher(cipher_, offset, data, bytes);
    }
    return Status::OK();
  }

  Status Decrypt(uint64_t offset, char* data, size_t bytes) override { return Encrypt(offset, data, bytes); }

 protected:
  // Only the base class's `Encrypt` and `Decrypt` call these.
  void AllocateScratch(std::string&) override {}
  Status EncryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }
  Status DecryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }

 private:
  const Callbacks callbacks_;
  void* const cipher_;
};

class StatorFileSystem final : public FileSystemWrapper {
 public:
  StatorFileSystem(const Callbacks& callbacks, void* keys)
      : FileSystemWrapper(FileSystem::Default()), callbacks_(callbacks), keys_(keys) {}
  ~StatorFileSystem() override { callbacks_.drop_keys(keys_); }

  const char* Name() const override { return "StatorFileSystem"; }

  IOStatus NewWritableFile(const std::string& name, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) override {
    result->reset();
    if (options.use_mmap_writes || options.use_direct_writes) {
      return Unsupported(name);
    }
    std::string header(callbacks_.header_bytes, '\0');
    void* cipher = callbacks_.create_cipher(keys_, header.data());
    if (cipher == nullptr) {
      return Unsupported(name);
    }
    std::unique_ptr<BlockAccessCipherStream> stream = std::make_unique<CipherStream>(callbacks_, cipher);
    std::unique_ptr<FSWritableFile> file;
    IOStatus status = target()->NewWritableFile(name, options, &file, debug);
    if (status.ok()) {
      status = file->Append(Slice(header), options.io_options, debug);
    }
    if (status.ok()) {
      result->reset(new EncryptedWritableFile(std::move(file), std::move(stream), header.size()));
    }
    return status;
  }

  IOStatus NewRandomAccessFile(const std::string& name, const FileOptions& options,
                               std::unique_ptr<FSRandomAccessFile>* result, IODebugContext* debug) override {
    std::unique_ptr<FSRandomAccessFile> file;
    std::unique_ptr<BlockAccessCipherStream> stream;
    IOStatus status = Open(name, options, &file, &stream, debug);
    if (status.ok() && stream) {
      result->reset(new EncryptedRandomAccessFile(std::move(file), std::move(stream), callbacks_.header_bytes));
    } else if (status.ok()) {
      *result = std::move(file);
    }
    return status;
  }

  IOStatus NewSequentialFile(const std::string& name, const FileOptions& options,
                             std::unique_ptr<FSSequentialFile>* result, IODebugContext* debug) override {
    std::unique_ptr<FSRandomAccessFile> probe;
    std::unique_ptr<BlockAccessCipherStream> stream;
    std::unique_ptr<FSSequentialFile> file;
    IOStatus status = Open(name, options, &probe, &stream, debug);
    if (status.ok()) {
      status = target()->NewSequentialFile(name, options, &file, debug);
    }
    if (status.ok() && stream) {
      status = file->Skip(callbacks_.header_bytes);
    }
    if (status.ok() && stream) {
      result->reset(new EncryptedSequentialFile(std::move(file), std::move(stream), callbacks_.header_bytes));
    } else if (status.ok()) {
      *result = std::move(file);
    }
    return status;
  }

  // Returns the size without the header.
  IOStatus GetFileSize(const std::string& name, const IOOptions& options, uint64_t* size,
                       IODebugContext* debug) override {
    IOStatus status = target()->GetFileSize(name, options, size, debug);
    // Never open the empty file LOCK, because closing it would release the database's lock.
    if (!status.ok() || *size < callbacks_.header_bytes) {
      return status;
    }
    std::unique_ptr<FSRandomAccessFile> file;
    std::unique_ptr<BlockAccessCipherStream> stream;
    status = Open(name, FileOptions(), &file, &stream, debug);
    if (stream) {
      *size -= callbacks_.header_bytes;
    }
    return status;
  }

  // The base implementation calls `GetFileSize` above.
  IOStatus GetChildrenFileAttributes(const std::string& directory, const IOOptions& options,
                                     std::vector<FileAttributes>* result, IODebugContext* debug) override {
    return FileSystem::GetChildrenFileAttributes(directory, options, result, debug);
  }

  // These calls could write an offset twice, which would reuse the key stream, or would bypass the cipher. With
  // Stator's options, RocksDB only reopens its empty write-ahead log to trim it, and accepts a refusal.
  IOStatus ReopenWritableFile(const std::string& name, const FileOptions&, std::unique_ptr<FSWritableFile>*,
                              IODebugContext*) override {
    return Unsupported(name);
  }

  IOStatus ReuseWritableFile(const std::string& name, const std::string&, const FileOptions&,
                             std::unique_ptr<FSWritableFile>*, IODebugContext*) override {
    return Unsupported(name);
  }

  IOStatus NewRandomRWFile(const std::string& name, const FileOptions&, std::unique_ptr<FSRandomRWFile>*,
                           IODebugContext*) override {
    return Unsupported(name);
  }

  IOStatus NewMemoryMappedFileBuffer(const std::string& name, std::unique_ptr<MemoryMappedFileBuffer>*) override {
    return Unsupported(name);
  }

  IOStatus Truncate(const std::string& name, size_t, const IOOptions&, IODebugContext*) override {
    return Unsupported(name);
  }

 private:
  static IOStatus Unsupported(const std::string& name) {
    return IOStatus::NotSupported("this kind of access is not possible with encryption", name);
  }

  // Opens the stored file and reads its header. Leaves `stream` empty if the file is plain.
  IOStatus Open(const std::string& name, const FileOptions& options, std::unique_ptr<FSRandomAccessFile>* file,
                std::unique_ptr<BlockAccessCipherStream>* stream, IODebugContext* debug) {
    if (options.use_mmap_reads || options.use_direct_reads) {
      return Unsupported(name);
    }
    IOStatus status = target()->NewRandomAccessFile(name, options, file, debug);
    if (!status.ok()) {
      return status;
    }
    std::string buffer(callbacks_.header_bytes, '\0');
    Slice header;
    status = (*file)->Read(0, buffer.size(), options.io_options, &header, buffer.data(), debug);
    if (!status.ok() || header.size() < buffer.size() || !callbacks_.is_header(header.data())) {
      return status;
    }
    void* cipher = callbacks_.open_cipher(keys_, header.data());
    if (cipher == nullptr) {
      return IOStatus::Corruption("the file is encrypted with a data key that this data directory does not have", name);
    }
    *stream = std::make_unique<CipherStream>(callbacks_, cipher);
    return status;
  }

  const Callbacks callbacks_;
  void* const keys_;
};

}  // namespace

// Takes ownership of `keys`. Only an allocation can throw, which ends the process as it does in Rust.
extern "C" rocksdb_env_t* stator_create_encrypted_env(const Callbacks* callbacks, void* keys) noexcept {
  std::shared_ptr<rocksdb::FileSystem> file_system = std::make_shared<StatorFileSystem>(*callbacks, keys);
  return new rocksdb_env_t{rocksdb::NewCompositeEnv(file_system).release(), false};
}
