/** The W3C header `tracestate`, in which vendors keep data of a trace, such as its sampling. */

/** Length that each participant must pass on (W3C Trace Context §3.3.1.5). */
const MAX_LENGTH = 512;
const MEMBER = /^[a-z\d][a-z\d_*/@-]*=[\x20-\x3C\x3E-\x7E]+$/u;

/** Returns the valid members of the header, the first ones if it is too long. */
export function validTraceState(header: unknown): string | undefined {
  if (typeof header !== 'string' && !Array.isArray(header)) return undefined;
  let text: string | undefined;
  for (const part of String(header).split(',')) {
    const member = part.trim();
    const longer = text === undefined ? member : `${text},${member}`;
    if (MEMBER.test(member) && longer.length <= MAX_LENGTH) text = longer;
  }
  return text;
}

/** The `TraceState` of `@opentelemetry/api`. Samplers read and change it. */
export class TraceState {
  readonly #members: readonly string[];

  constructor(text: string) {
    this.#members = text === '' ? [] : text.split(',');
  }

  get(key: string): string | undefined {
    return this.#members.find((member) => member.startsWith(`${key}=`))?.slice(key.length + 1);
  }

  set(key: string, value: string): TraceState {
    return new TraceState([`${key}=${value}`, ...this.unset(key).#members].join(','));
  }

  unset(key: string): TraceState {
    return new TraceState(this.#members.filter((member) => !member.startsWith(`${key}=`)).join(','));
  }

  serialize(): string {
    return this.#members.join(',');
  }
}
