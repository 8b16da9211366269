/**
 * State of a topic of the feed. All streams of a node share it, its JSON and the work to keep it
 * current. A topic without streams does nothing.
 */
import { createHash } from 'node:crypto';
import { KvorumError } from '../../errors.ts';

/** Newest state of a topic. */
export interface TopicState {
  /** Grows with each state. */
  readonly number: number;
  readonly json: string;
  /** Equal for equal states, on all nodes. */
  readonly digest: string;
}

/** `text`: by default the JSON, which is made only for a new state. */
export type Publish = (json: () => string, text?: string) => void;

/**
 * Begins to publish states, the first one soon. A state is new if its `text` is. Returns a function
 * that ends this. `failed` takes the error of each read that has failed, and will be repeated.
 */
export type OpenTopic = (publish: Publish, failed: (error: unknown) => void) => () => void;

export function isRefusal(error: unknown): error is KvorumError {
  return KvorumError.is(error, 'ERR_FORBIDDEN');
}

export class Topic {
  readonly #open: OpenTopic;
  readonly #changed: () => void;
  #users = 0;
  #close: (() => void) | null = null;
  #state: TopicState | null = null;
  #text = '';
  #refusal: KvorumError | null = null;

  /** `changed` is called after each new state. */
  constructor(open: OpenTopic, changed: () => void) {
    this.#open = open;
    this.#changed = changed;
  }

  /** Null until there is a state. */
  get state(): TopicState | null {
    return this.#state;
  }

  /** Set once a member has refused this agent the source. The topic then has no state any more. */
  get refusal(): KvorumError | null {
    return this.#refusal;
  }

  get isUsed(): boolean {
    return this.#users > 0;
  }

  /** Each caller owes a `leave`. */
  join(): void {
    if (this.#users++ > 0) return;
    this.#close = this.#open(
      (json, text = json()) => this.#publish(json, text),
      (error) => this.failed(error),
    );
  }

  /** Takes the error of a read. Only a refusal ends the topic. */
  failed(error: unknown): void {
    if (!isRefusal(error)) return;
    this.#refusal = error;
    this.#state = null;
    this.#close?.();
    this.#close = null;
    this.#changed();
  }

  leave(): void {
    if (--this.#users > 0) return;
    this.#close?.();
    this.#close = null;
    this.#state = null;
    this.#text = '';
  }

  #publish(json: () => string, text: string): void {
    if (this.#users === 0 || this.#refusal !== null || (this.#state !== null && text === this.#text)) return;
    this.#text = text;
    const digest = createHash('sha256').update(text).digest('base64url').slice(0, 8);
    this.#state = { number: (this.#state?.number ?? 0) + 1, json: json(), digest };
    this.#changed();
  }
}
