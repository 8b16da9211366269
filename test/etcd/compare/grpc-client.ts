/**
 * GrpcClient makes any call of etcd's API with plain objects. It uses grpc-js and `rpc.proto` of
 * the npm client, so it shares neither schema nor framing with the server under test.
 *
 * Fields have the names of `rpc.proto`. Bytes are latin1 text, enums are names, and 64-bit numbers
 * beyond 2^53 are decimal text. Answers leave out fields with default values.
 */
import { createRequire } from 'node:module';
import path from 'node:path';
import type * as Grpc from '@grpc/grpc-js';
import protobuf from 'protobufjs';

const etcd3 = createRequire(import.meta.url).resolve('etcd3/package.json');
const grpc = createRequire(etcd3)('@grpc/grpc-js') as typeof Grpc;
const root = new protobuf.Root().loadSync(
  [path.join(path.dirname(etcd3), 'proto', 'rpc.proto'), path.join(import.meta.dirname, 'recipes.proto')],
  { keepCase: true },
);
root.resolveAll();

const PACKAGES: Readonly<Record<string, string>> = { Lock: 'v3lockpb', Election: 'v3electionpb' };
/** Ends a wait without an end. It says nothing about speed. */
const TIMEOUT_MS = 20_000;

/** Request or answer. A failed call is `{ error: { code, text } }`; so is the end of a stream. */
// oxlint-disable-next-line typescript/no-explicit-any -- the shape depends on the call
export type Message = Record<string, any>;

export interface CallOptions {
  readonly metadata?: Readonly<Record<string, string>>;
  /** Deadline of the call. */
  readonly timeoutMs?: number;
  /** Cancels a unary call. */
  readonly signal?: AbortSignal;
}

export class GrpcClient {
  readonly #client: Grpc.Client;

  constructor(url: string) {
    this.#client = new grpc.Client(new URL(url).host, grpc.credentials.createInsecure(), {
      'grpc.max_receive_message_length': -1,
      'grpc.enable_http_proxy': 0,
    });
  }

  /** `name`: service and method, such as `KV.Put`. Throws only for a malformed request. */
  call(name: string, request: Message = {}, options: CallOptions = {}): Promise<Message> {
    const { route, encode, decode } = methodOf(name);
    // grpc-js would report a failure of this step as a status, which looks like one of the server.
    const bytes = encode(request);
    const deadline = Date.now() + (options.timeoutMs ?? TIMEOUT_MS);
    return new Promise((resolve) => {
      const done: Grpc.requestCallback<Message> = (error, answer) => resolve(error === null ? answer! : failure(error));
      const call = this.#client.makeUnaryRequest(
        route,
        () => bytes,
        decode,
        request,
        metadataOf(options),
        { deadline },
        done,
      );
      options.signal?.addEventListener('abort', () => call.cancel());
    });
  }

  /** Opens a streaming call. For a call with one request, `send` it and `end` the stream. */
  stream(name: string, options: CallOptions = {}): GrpcStream {
    const { route, encode, decode } = methodOf(name);
    const limit = options.timeoutMs === undefined ? {} : { deadline: Date.now() + options.timeoutMs };
    return new GrpcStream(
      this.#client.makeBidiStreamRequest(route, (bytes: Buffer) => bytes, decode, metadataOf(options), limit),
      encode,
    );
  }

  close(): void {
    this.#client.close();
  }
}

export class GrpcStream {
  readonly #call: Grpc.ClientDuplexStream<Buffer, Message>;
  readonly #encode: (request: Message) => Buffer;
  readonly #answers: Message[] = [];
  #status: Message | null = null;
  #wake = (): void => undefined;

  constructor(call: Grpc.ClientDuplexStream<Buffer, Message>, encode: (request: Message) => Buffer) {
    this.#encode = encode;
    this.#call = call;
    const finish = (status: Message): void => {
      this.#status ??= status;
      this.#wake();
    };
    call.on('data', (answer: Message) => {
      this.#answers.push(answer);
      this.#wake();
    });
    call.on('error', (error: Grpc.ServiceError) => finish(failure(error)));
    call.on('end', () => finish({ error: { code: 0, text: '' } }));
  }

  send(request: Message): void {
    this.#call.write(this.#encode(request));
  }

  /** Tells the server that no request follows. */
  end(): void {
    this.#call.end();
  }

  cancel(): void {
    this.#call.cancel();
  }

  /** Resolves with the next answer, or with the status once the stream has ended. */
  async next(): Promise<Message> {
    if (this.#answers.length === 0 && this.#status === null) {
      const { promise, resolve, reject } = Promise.withResolvers<void>();
      const timer = setTimeout(() => reject(new Error(`no answer on a stream within ${TIMEOUT_MS} ms`)), TIMEOUT_MS);
      this.#wake = resolve;
      await promise.finally(() => clearTimeout(timer));
    }
    return this.#answers.shift() ?? this.#status!;
  }
}

function failure({ code, details }: Grpc.ServiceError): Message {
  return { error: { code, text: details } };
}

function metadataOf(options: CallOptions): Grpc.Metadata {
  const metadata = new grpc.Metadata();
  for (const [name, value] of Object.entries(options.metadata ?? {})) metadata.set(name, value);
  return metadata;
}

function methodOf(name: string) {
  const [service = '', method = ''] = name.split('.');
  const found = root.lookupService(`etcdserverpb.${service}`).methods[method];
  if (found === undefined) throw new Error(`etcd has no call ${name}`);
  const [request, response] = [found.resolvedRequestType!, found.resolvedResponseType!];
  return {
    route: `/${PACKAGES[service] ?? 'etcdserverpb'}.${service}/${method}`,
    encode: (message: Message) => Buffer.from(request.encode(toWire(request, message)).finish()),
    decode: (bytes: Buffer) => fromWire(response, response.decode(bytes)),
  };
}

function toWire(type: protobuf.Type, message: Message): Message {
  const fields = Object.entries(message).filter(([, value]) => value !== undefined);
  return Object.fromEntries(
    fields.map(([name, value]) => {
      const field = type.fields[name];
      if (field === undefined) throw new Error(`${type.name} has no field ${name}`);
      const convert = (item: unknown): unknown => {
        const { resolvedType } = field;
        if (resolvedType instanceof protobuf.Type) return toWire(resolvedType, item as Message);
        if (typeof item !== 'string') return item;
        if (resolvedType === null) return field.bytes ? Buffer.from(item, 'latin1') : item;
        return enumValueOf(resolvedType, item);
      };
      return [name, field.repeated ? (value as unknown[]).map(convert) : convert(value)];
    }),
  );
}

/** The npm client spells `NOT_EQUAL` as `NotEqual`. */
function enumValueOf({ name, values }: protobuf.Enum, wanted: string): number {
  const letters = (text: string): string => text.replaceAll('_', '').toUpperCase();
  const found = Object.entries(values).find(([known]) => letters(known) === letters(wanted));
  if (found === undefined) throw new Error(`${name} has no value ${wanted}`);
  return found[1];
}

function fromWire(type: protobuf.Type, message: Message): Message {
  const plain: Message = {};
  for (const field of type.fieldsArray) {
    if (!Object.hasOwn(message, field.name)) continue;
    const value: unknown = message[field.name];
    if (field.repeated) {
      const items = value as unknown[];
      if (items.length > 0) plain[field.name] = items.map((item) => plainValue(field, item));
      continue;
    }
    const converted = plainValue(field, value);
    if (value !== 0 && converted !== 0 && converted !== '' && converted !== false) plain[field.name] = converted;
  }
  return plain;
}

function plainValue({ resolvedType, bytes, long }: protobuf.Field, value: unknown): unknown {
  if (resolvedType instanceof protobuf.Type) return fromWire(resolvedType, value as Message);
  if (resolvedType !== null) return resolvedType.valuesById[value as number] ?? value;
  if (bytes) return Buffer.from(value as Uint8Array).toString('latin1');
  if (!long) return value;
  const digits = (value as bigint).toString();
  return Number.isSafeInteger(Number(digits)) ? Number(digits) : digits;
}
