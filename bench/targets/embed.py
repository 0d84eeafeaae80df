"""Writes the embeddings of distinct sentences from AWS's API references to a file: `embed.py COUNT FILE.npy`.

It runs in the environment of `setup/python embeddings`, and downloads the model from Hugging Face.
"""

import gzip
import random
import re
import sys
from pathlib import Path

import botocore
import numpy
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"
BATCH = 64


def sentences(count):
    found = set()
    for path in sorted(Path(botocore.__file__).parent.glob("data/*/*/service-2.json.gz")):
        text = gzip.decompress(path.read_bytes()).decode()
        found.update(re.findall(r"<p>([A-Z][\w ,'-]{30,150}\.)", text))
    return random.Random(1).sample(sorted(found), count)


def embed(texts):
    """Returns the mean of each text's token vectors, at length 1, as the model's card describes."""
    definition = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    # The file would pad every text to 128 tokens.
    definition.padding = None
    tokenizer = definition.compile()
    session = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))
    # Texts of similar length need less padding.
    order, vectors = numpy.argsort([len(text) for text in texts]), []
    for first in range(0, len(texts), BATCH):
        batch = [tokenizer.encode(texts[at]).ids for at in order[first : first + BATCH]]
        ids = numpy.array([it + [0] * (max(map(len, batch)) - len(it)) for it in batch])
        mask = numpy.sign(ids)
        tokens = session.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": 0 * ids})[0]
        vectors.extend((tokens * mask[:, :, None]).sum(axis=1))
    vectors = numpy.array(vectors, dtype="float32")[numpy.argsort(order)]
    return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)


if __name__ == "__main__":
    numpy.save(sys.argv[2], embed(sentences(int(sys.argv[1]))))
