/**
 * Opens the endpoints of one cell with the right token. An access token is valid in one cluster, so
 * `token` may have a line for each cell. The cell's first answer shows which line is its own.
 */
import { KvorumError } from '../../errors.ts';
import { splitTokens } from '../../base/user-input.ts';
import { openEndpoints } from '../connect.ts';
import { currentOf } from '../credential-file.ts';
import type { ConnectOptions } from '../options.ts';
import type { Discovery } from '../transport/endpoints.ts';
import { forwardingTransport, type Forward } from '../transport/forwarding-transport.ts';

export type OpenedCell = ReturnType<typeof openEndpoints>;

/** Opens new transports to the endpoints that were configured as one cell. */
export interface CellOpener {
  open(): OpenedCell;
}

/** Returns an opener for each list of endpoints. */
export function openersOf(cells: readonly (readonly string[])[], options: ConnectOptions): TokenFinder[] {
  const lines = splitTokens(currentOf(options.token) ?? '');
  const tokens = lines.every((line) => line.startsWith('kva')) ? lines : [];
  return cells.map((endpoints, at) => {
    // Tokens in the order of the cells cause no refusal.
    const first = tokens.length === cells.length ? at : 0;
    return new TokenFinder(endpoints, options, [...tokens.slice(first), ...tokens.slice(0, first)]);
  });
}

export class TokenFinder implements CellOpener {
  readonly #endpoints: readonly string[];
  readonly #options: ConnectOptions;
  readonly #tokens: readonly string[];
  #accepted: string | null = null;

  /** `tokens`: access tokens, in the order in which they are tried. */
  constructor(endpoints: readonly string[], options: ConnectOptions, tokens: readonly string[]) {
    this.#endpoints = endpoints;
    this.#options = options;
    this.#tokens = tokens;
  }

  /** Token that the cell has accepted; otherwise the option as it was given. */
  get token(): string | undefined {
    return this.#accepted ?? currentOf(this.#options.token);
  }

  open(): OpenedCell {
    if (this.#tokens.length < 2) return openEndpoints(this.#endpoints, this.#options);
    if (this.#accepted !== null) return this.#openWith(this.#accepted);
    const byToken = new Map<string, OpenedCell>();
    const opened = (token: string): OpenedCell => {
      return byToken.getOrInsertComputed(token, () => this.#openWith(token));
    };
    const first = opened(this.#tokens[0]!);
    const current = (): OpenedCell => (this.#accepted === null ? first : opened(this.#accepted));
    const transports = first.transports.map(({ endpoint }, at) => {
      let hasToken = false;
      const close = async (keptToken: string | null): Promise<void> => {
        await Promise.all(
          [...byToken].flatMap(([token, each]) => (token === keptToken ? [] : [each.transports[at]!.close()])),
        );
      };
      // A call with a refused token has no effect, so it may be repeated.
      const search = async (forward: Forward): Promise<unknown> => {
        for (const token of this.#accepted === null ? this.#tokens : [this.#accepted]) {
          try {
            const answer = await forward(opened(token).transports[at]!);
            this.#accepted ??= token;
            hasToken = true;
            // A refused `kvorum://` transport would dial again and again.
            await close(this.#accepted);
            return answer;
          } catch (error) {
            if (!KvorumError.is(error, 'ERR_UNAUTHENTICATED')) throw error;
          }
        }
        throw new KvorumError(
          'ERR_UNAUTHENTICATED',
          `${endpoint} accepts none of the ${this.#tokens.length} access tokens: ` +
            'create one in this cell with `kvorum access token`, and add it as a line',
        );
      };
      return forwardingTransport({
        endpoint,
        close: () => close(null),
        servedBy: () => current().transports[at]!.servedBy,
        call: (_, forward) => (hasToken ? forward(current().transports[at]!) : search(forward)),
      });
    });
    return { transports, discovery: first.discovery && laterDiscovery(() => current().discovery!) };
  }

  #openWith(first: string): OpenedCell {
    const { token: read } = this.#options;
    const token = typeof read === 'function' ? renewalsOf(first, this.#tokens, read) : first;
    return openEndpoints(this.#endpoints, { ...this.#options, token });
  }
}

/**
 * Returns a function that returns `first`, until `read` has a new line with a token of the same
 * cluster. `known`: the lines at the start.
 */
export function renewalsOf(first: string, known: readonly string[], read: () => string): () => string {
  let [token, lines, text] = [first, known, ''];
  return () => {
    const now = read();
    if (now === text) return token;
    const ofCell = splitTokens(now).filter((line) => clusterOf(line) === clusterOf(first));
    // A file that is being written may lack the line of this cell.
    if (ofCell.length > 0) {
      token = ofCell.find((line) => !lines.includes(line)) ?? (ofCell.includes(token) ? token : ofCell[0]!);
      lines = ofCell;
    }
    text = now;
    return token;
  };
}

/** Returns the cluster in the claims of an access token. They begin with it, in plain letters. */
function clusterOf(token: string): string | undefined {
  const [, start = ''] = /^kva1\.([a-z0-9]{56})/iu.exec(token) ?? [];
  return /"cluster":"(\d+)"/u.exec(atob(start))?.[1];
}

/** Returns a discovery that is chosen at each use, which is after the first answer of a cell. */
export function laterDiscovery(choose: () => Discovery): Discovery {
  return {
    endpointsOf: (member) => choose().endpointsOf(member),
    open: (endpoint, clusterId) => choose().open(endpoint, clusterId),
  };
}
