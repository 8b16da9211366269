/**
 * RequestKinds sorts the requests to backends into kinds, without parsing their protocols. The kind
 * of a request is its first words that have no digit: `POST /charges/17` and `POST /charges/18` are
 * one kind, and each SQL statement is another. A request without words, as under TLS, has the kind
 * of its size.
 */

const WORDS = 8;
const SIZE_STEP = 32;
/** Half of all encrypted bytes are above 127, and hardly any of a statement. */
const MAX_HIGH_SHARE = 0.25;
const MAX_TEXT_CHARACTERS = 100;
/** Bounds the memory if each request has new words. */
const MAX_KINDS = 2000;
/** Headers of HTTP are the same in most requests, and may have credentials. */
const HEADERS = / HTTP\/1\.\d\r\n(?:.+\r\n)*/u;
/** A small length of 32 bits, whose last byte may look like a letter. */
const LENGTH = /\0{3}[^\0]/gu;
/** The many statements of `kvorum/kit` are less likely to show a mistake than those of its user. */
const KIT_TABLE = /\bkit_[a-z]/u;
/** The kit ends a transaction of its user with this statement. */
const OUTBOX = /insert into \S*kit_outbox/u;
const ROLES = { commit: /^(?:commit|post)$/u, begin: /^begin$/u, read: /^(?:select|get|head)$/u } as const;

/** Effect of a request, as its first word suggests. It only decides the order of the faults. */
export type Role = keyof typeof ROLES | 'write' | 'kit';

export interface RequestKind {
  readonly backend: string;
  readonly role: Role;
  /** Number of its requests so far. */
  count: number;
  /** `performance.now()` at the last answer. */
  answeredAt: number;
}

export interface SortedRequest {
  readonly kind: RequestKind;
  /** For the report, such as `"commit" after "update wallets …"`. */
  readonly text: string;
}

export class RequestKinds {
  readonly #kinds = new Map<string, RequestKind>();

  get all(): RequestKind[] {
    return [...this.#kinds.values()];
  }

  /** Counts a request. `previous` is the request before it on its connection. Both are Latin-1. */
  sort(backend: string, request: string, previous: string): SortedRequest {
    const own = read(request);
    const [first = ''] = own.words;
    const role = roleOf(first, request, previous);
    // All transactions end with the same word, so their last statements tell them apart.
    const parts = first === 'commit' ? [own, read(previous)] : [own];
    const exact = `${backend} ${parts.flatMap(({ words }) => words).join(' ')}`;
    // Words that never recur, such as names of customers, make no kind that a fault could wait for.
    const names = this.#kinds.has(exact) ? [exact] : [exact, `${backend} ${role} …`];
    let kind!: RequestKind;
    for (const name of names) {
      kind = this.#kinds.get(name) ?? { backend, role, count: 0, answeredAt: 0 };
      if (name !== exact || this.#kinds.size < MAX_KINDS) this.#kinds.set(name, kind);
      kind.count++;
      kind.answeredAt = performance.now();
    }
    return { kind, text: parts.map(({ text }) => text).join(' after ') };
  }
}

function roleOf(first: string, request: string, previous: string): Role {
  if (first === 'commit' ? KIT_TABLE.test(previous) && !OUTBOX.test(previous) : KIT_TABLE.test(request)) return 'kit';
  return (Object.entries(ROLES).find(([, word]) => word.test(first))?.[0] ?? 'write') as Role;
}

function read(request: string): { readonly words: readonly string[]; readonly text: string } {
  const isBinary = request.replaceAll(/[^\u0080-\u00ff]/gu, '').length > MAX_HIGH_SHARE * request.length;
  const pieces = (isBinary ? '' : request)
    .replace(HEADERS, ' ')
    .replaceAll(LENGTH, '\0')
    .replaceAll(/[\t\r\n ]+/gu, ' ')
    .split(/[^ -~]+/u)
    .map((piece) => piece.trim());
  // A letter by itself is the type of a message.
  const text = pieces.filter((piece) => !/^\D?$/u.test(piece)).join(' ');
  const words = (text.toLowerCase().match(/[\w-]{2,}/gu) ?? []).filter((word) => !/\d/u.test(word));
  if (words.length === 0) {
    return { words: [String(Math.round(request.length / SIZE_STEP))], text: `a request of ${request.length} bytes` };
  }
  const shown = text.length > MAX_TEXT_CHARACTERS ? `${text.slice(0, MAX_TEXT_CHARACTERS - 1)}…` : text;
  return { words: words.slice(0, WORDS), text: `"${shown}"` };
}
