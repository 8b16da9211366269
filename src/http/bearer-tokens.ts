/**
 * Bearer tokens that give access to the HTTP API. There may be several, so that clients can change
 * to a new one while the old one still works.
 */
import { createHash, timingSafeEqual } from 'node:crypto';

import type { HttpOptions, Logger } from '../api/kvorum-node.ts';
import { KvorumError, messageOf } from '../errors.ts';
import { trimText } from '../base/user-input.ts';
import { isRepetitive } from '../node/options/secrets.ts';

type TokenOption = NonNullable<HttpOptions['token']>;

/** A node limits no guesses, so a token must be as long as the cluster secret. */
const MIN_TOKEN_LENGTH = 16;

export class BearerTokens {
  readonly #option: TokenOption;
  readonly #logger: Logger | null;
  readonly #reloaded: () => void;
  #texts: readonly string[] = [];
  #digests: readonly Buffer[] = [];
  /** Why the tokens could not be read again; reported once. */
  #problem: string | null = null;

  /**
   * `reloaded`: called after a change of the tokens. Throws ERR_CONFIG for a token that can be
   * guessed, and the error of a function that cannot return the tokens.
   */
  constructor(option: TokenOption, logger: Logger | null, reloaded: () => void = () => undefined) {
    this.#reloaded = reloaded;
    this.#option = option;
    this.#logger = logger;
    this.#use(textsOf(option));
  }

  /** Takes the same time for every wrong token. */
  has(token: string): boolean {
    if (typeof this.#option === 'function') this.#readAgain(this.#option);
    const given = digest(token);
    let found = false;
    for (const each of this.#digests) if (timingSafeEqual(given, each)) found = true;
    return found;
  }

  #readAgain(option: () => string | readonly string[]): void {
    try {
      const texts = textsOf(option);
      if (texts.length === this.#texts.length && texts.every((text, index) => text === this.#texts[index])) return;
      this.#use(texts);
      this.#problem = null;
      this.#logger?.info({ tokens: texts.length }, 'HTTP token read again');
      this.#reloaded();
    } catch (error) {
      const problem = messageOf(error);
      if (problem === this.#problem) return;
      this.#problem = problem;
      this.#logger?.error({}, `reading the HTTP token again failed, the former one stays valid: ${problem}`);
    }
  }

  #use(texts: readonly string[]): void {
    const tokens = texts.map((text) => trimText(text).text);
    for (const token of tokens) refuseGuessable(token);
    this.#texts = texts;
    this.#digests = tokens.map(digest);
  }
}

function refuseGuessable(token: string): void {
  const isShort = token.length < MIN_TOKEN_LENGTH;
  if (!isShort && !isRepetitive(token)) return;
  const fault = isShort ? `has ${token.length} characters, and needs ${MIN_TOKEN_LENGTH}` : 'repeats a few characters';
  throw new KvorumError(
    'ERR_CONFIG',
    `the HTTP token ${fault}, so it can be guessed: make one with \`openssl rand -hex 32\``,
  );
}

/**
 * Returns the tokens as they are now: one in each line, as in the file of `--http-token-file`. An
 * empty list would refuse every request. Of several lines, those that begin with `#` are comments.
 */
function textsOf(option: TokenOption): readonly string[] {
  const given = typeof option === 'function' ? option() : option;
  const texts = typeof given === 'string' ? [given] : given;
  if (!Array.isArray(texts) || !texts.every((text) => typeof text === 'string')) {
    throw new TypeError('http.token must be text, or a list of texts');
  }
  const lines = texts.flatMap((text) => {
    const all = text.split(/\r?\n/u).filter((line) => line.trim() !== '');
    // Version 0.1 accepts a single token that begins with `#`.
    return all.length === 1 ? all : all.filter((line) => !trimText(line).text.startsWith('#'));
  });
  if (lines.length > 0) return lines;
  if (typeof option === 'function' || texts.length === 0)
    throw new TypeError('http.token must be a text that is not empty');
  return texts;
}

function digest(token: string): Buffer {
  return createHash('sha256').update(token).digest();
}
