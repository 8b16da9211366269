/** State of a run that its steps share: the site, the load, and the settings of the services. */
import path from 'node:path';

import { connect, type Client } from '../../../src/client/index.ts';
import { until } from '../../../src/lab/until.ts';
import type { Service } from './services.ts';
import type { Site } from './site.ts';
import type { SteadyLoad } from './steady-load.ts';

const MORE_TIMEOUT_MS = 60_000;

export interface Step {
  readonly name: string;
  readonly about: string;
  /** Steps that must run before this one. */
  readonly needs: readonly string[];
  run(week: Week): Promise<void>;
}

/** Services of the run, each with another kind of client. */
export interface Services {
  /** HTTP client of this version. */
  readonly orders: Service;
  /** HTTP client of the last release, if the run has one. */
  readonly billing: Service;
  /** Client of the peer ports, which knows the cluster secret. */
  readonly stock: Service;
}

export class Week {
  readonly site: Site;
  readonly services: Services;
  readonly load: SteadyLoad;
  /** Command line of the last release; null if no step runs it. */
  readonly released: string | null;
  /** Whether `orders` uses TLS. */
  secure = false;
  /** Access tokens of the services that have one. The others use the HTTP token. */
  readonly accessTokens = new Map<string, string>();
  readonly #connectReleased: typeof connect;

  private constructor(options: Pick<Week, 'site' | 'services' | 'load' | 'released'>, connectReleased: typeof connect) {
    this.site = options.site;
    this.services = options.services;
    this.load = options.load;
    this.released = options.released;
    this.#connectReleased = connectReleased;
  }

  static async start(options: Pick<Week, 'site' | 'services' | 'load' | 'released'>): Promise<Week> {
    const { released } = options;
    const library = released === null ? null : path.join(released, '../../src/client/index.ts');
    const { connect: connectReleased } =
      library === null ? { connect } : ((await import(library)) as { connect: typeof connect });
    const week = new Week(options, connectReleased);
    await week.deploy();
    options.load.start();
    return week;
  }

  /** Deploys all services with the present settings. */
  async deploy(): Promise<void> {
    const { machines } = this.site;
    const { orders, billing, stock } = this.services;
    const plain = machines.map(({ http }) => http);
    const secure = machines.map(({ https }) => https);
    const { secret } = this.site;
    await orders.deploy(connect(this.secure ? secure : plain, { token: this.#tokenOf(orders), discover: true }));
    await billing.deploy(this.#connectReleased(plain, { token: this.#tokenOf(billing) }));
    await stock.deploy(
      connect(
        machines.map(({ peer }) => `kvorum://${peer}`),
        { secret, name: 'stock' },
      ),
    );
  }

  /** Client of an operator, with full access. */
  async asOperator<T>(endpoints: readonly string[], work: (client: Client) => Promise<T>): Promise<T> {
    const client = connect(endpoints, { token: this.site.token });
    try {
      return await work(client);
    } finally {
      await client.close();
    }
  }

  /** Resolves after so many more operations of the load. */
  async operationsMore(count: number): Promise<void> {
    const enough = this.load.operations + count;
    const what = `${count} more operations`;
    await until(() => this.load.operations >= enough, { timeoutMs: MORE_TIMEOUT_MS, what });
  }

  #tokenOf({ name }: Service): string {
    return this.accessTokens.get(name) ?? this.site.token;
  }
}
