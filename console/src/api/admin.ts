// Stator's own admin calls on the client port. Their messages are defined in proto/stator/.

import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type RequestOptions, send } from "./request.ts";

/** A gRPC frame starts with a compression flag, which is always 0, and a four-byte length. */
const HEADER_BYTES = 5;

function frame(message: Uint8Array): Uint8Array<ArrayBuffer> {
  const framed = new Uint8Array(HEADER_BYTES + message.length);
  new DataView(framed.buffer).setUint32(1, message.length);
  framed.set(message, HEADER_BYTES);
  return framed;
}

function* messagesOf(body: Uint8Array): Generator<Uint8Array> {
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  for (let start = HEADER_BYTES; start <= body.length; ) {
    const end = start + view.getUint32(start - 4);
    yield body.subarray(start, end);
    start = end + HEADER_BYTES;
  }
}

/** Makes a call whose reply is a sequence of messages, such as Tail. The request's name determines the call. */
export async function adminStream<Request extends DescMessage, Reply extends DescMessage>(
  [requestType, replyType]: [Request, Reply],
  request: MessageInitShape<Request>,
  options: RequestOptions = {},
): Promise<MessageShape<Reply>[]> {
  const headers = { "x-amz-target": `StatorAdmin.${requestType.name.replace(/Request$/, "")}` };
  const body = frame(toBinary(requestType, create(requestType, request)));
  const response = await send({ ...options, service: "dynamodb", headers, body });
  return [...messagesOf(response.body)].map((message) => fromBinary(replyType, message));
}

/** Makes a call with one reply: `admin([InsightsRequestSchema, InsightsReplySchema], { table })`. */
export async function admin<Request extends DescMessage, Reply extends DescMessage>(
  types: [Request, Reply],
  request: MessageInitShape<Request>,
  options: RequestOptions = {},
): Promise<MessageShape<Reply>> {
  const [reply] = await adminStream(types, request, options);
  if (!reply) throw new Error(`The reply to ${types[0].name} is empty.`);
  return reply;
}
