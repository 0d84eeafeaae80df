import { useRef, useState } from "preact/hooks";
import { useLocation } from "wouter-preact";
import { hasCode } from "../../api/errors.ts";
import { Button, Checkbox, Field, TextField } from "../../ui/controls.tsx";
import { ConfirmNameField, FormDialog } from "../../ui/Dialog.tsx";
import { bytes, counted } from "../../ui/format.ts";
import { toast } from "../../ui/states.tsx";
import { createBucket, deleteBucket, deleteObject, putObject, UPLOAD_BYTES_MAX } from "./api.ts";
import { folderOf, folderPath } from "./paths.ts";

interface BucketDialogProps {
  bucket: string;
  onClose: () => void;
}

export function CreateBucketDialog({ onClose }: { onClose: () => void }) {
  const [[, navigate], [name, setName]] = [useLocation(), useState("")];
  const create = async () => {
    await createBucket(name);
    // CreateBucket may also succeed if the bucket exists.
    toast(`Bucket ${name} is ready`);
    navigate(folderPath(name));
  };
  return (
    <FormDialog title="Create bucket" submitLabel="Create bucket" onSubmit={create} onClose={onClose}>
      <TextField
        label="Name"
        hint="3 to 63 lowercase letters, digits, hyphens and dots."
        required
        pattern="[a-z0-9][a-z0-9.\-]{1,61}[a-z0-9]"
        value={name}
        onChange={setName}
      />
    </FormDialog>
  );
}

export function DeleteBucketDialog({ bucket, onClose }: BucketDialogProps) {
  const [, navigate] = useLocation();
  const remove = async () => {
    await deleteBucket(bucket);
    toast(`Deleted bucket ${bucket}`);
    navigate("/buckets");
  };
  const title = `Delete bucket ${bucket}?`;
  return (
    <FormDialog title={title} submitLabel="Delete bucket" isDestructive onSubmit={remove} onClose={onClose}>
      <p>
        The bucket and its settings will be deleted. It must be empty: <code>aws s3 rm --recursive s3://{bucket}</code>{" "}
        deletes its objects.
      </p>
      <ConfirmNameField name={bucket} />
    </FormDialog>
  );
}

export function DeleteObjectDialog({ bucket, objectKey, onClose }: BucketDialogProps & { objectKey: string }) {
  const [, navigate] = useLocation();
  const remove = async () => {
    await deleteObject(bucket, objectKey);
    toast(`Deleted ${objectKey}`);
    navigate(folderPath(bucket, folderOf(objectKey)));
  };
  return (
    <FormDialog
      title="Delete this object?"
      submitLabel="Delete object"
      isDestructive
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        <code>{objectKey}</code> will be deleted. Buckets keep no earlier versions.
      </p>
    </FormDialog>
  );
}

/** Uploads files one after another. After a failure, submitting again continues with the file that failed. */
export function UploadDialog(props: BucketDialogProps & { folder: string; reload: () => void }) {
  const { bucket, reload, onClose } = props;
  const [folder, setFolder] = useState(props.folder);
  const [files, setFiles] = useState<File[]>([]);
  const [mayReplace, setMayReplace] = useState(false);
  const [uploaded, setUploaded] = useState(0);
  const [isRunning, setRunning] = useState(false);
  const controller = useRef<AbortController>();
  const upload = async () => {
    const large = files.find(({ size }) => size > UPLOAD_BYTES_MAX);
    if (large) throw new Error(`${large.name} is larger than ${bytes(UPLOAD_BYTES_MAX)}. Use \`aws s3 cp\`.`);
    const prefix = folder && !folder.endsWith("/") ? `${folder}/` : folder;
    controller.current = new AbortController();
    setRunning(true);
    try {
      for (const file of files.slice(uploaded)) {
        await putObject(bucket, prefix + file.name, file, mayReplace, controller.current.signal).catch((error) => {
          throw hasCode(error, "PreconditionFailed") ? new Error(`${prefix}${file.name} exists already.`) : error;
        });
        setUploaded((uploaded) => uploaded + 1);
      }
    } finally {
      setRunning(false);
      reload();
    }
    toast(`Uploaded ${counted(files.length, "file")}`);
  };
  const choose = (chosen: FileList | null) => {
    setFiles([...(chosen ?? [])]);
    setUploaded(0);
  };
  const stop = () =>
    controller.current?.abort(new Error("You stopped the upload. Its last file may have been stored."));
  const footer = isRunning && <Button onClick={stop}>Stop</Button>;
  return (
    <FormDialog title={`Upload to ${bucket}`} submitLabel="Upload" onSubmit={upload} {...{ footer, onClose }}>
      <Field label="Files" hint={`Up to ${bytes(UPLOAD_BYTES_MAX)} each.`}>
        {(attributes) => (
          <input
            {...attributes}
            type="file"
            multiple
            required
            disabled={isRunning}
            onChange={(event) => choose(event.currentTarget.files)}
          />
        )}
      </Field>
      <TextField label="Folder (optional)" disabled={isRunning} value={folder} onChange={setFolder} />
      <Checkbox label="Replace objects with the same name" checked={mayReplace} onChange={setMayReplace} />
      {(isRunning || uploaded > 0) && (
        <p class="muted" role="status">
          Uploaded {uploaded} of {counted(files.length, "file")}.
        </p>
      )}
    </FormDialog>
  );
}
