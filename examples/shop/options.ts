/** Command line of `npm run shop`. */
import { parseArgs } from 'node:util';

import { isPostgres } from './databases.ts';
import { aboutOf, SCENARIOS } from './scenarios.ts';
import type { Scenario } from './scenarios.ts';

export const HELP = `npm run shop [-- options]

  --orders <n>   send n orders without the page, then check the shop and end
  --kill <n>     kill n random processes meanwhile, and Patroni's primary (default 0)
  --scenario <name>
                 play a scenario, then check the shop and end; 'list' shows them
  --kill <n>, --time <s>
                 with a scenario: number of its kills, length of its outage
  --db <url>     keep the databases on a PostgreSQL server, postgres://USER@HOST/;
                 'postgres' starts one from Debian's postgresql-15 (default: SQLite)
  --db patroni   keep them on three servers under Patroni, which uses the shop's nodes
                 as its etcd; without --orders, --scenario or --port, play primary-killed
  --cells <n>    keep flows and events in 2 or 4 cells of three nodes each
  --patience <s> time without progress after which the check ends, and the longest
                 wait of a customer (default: 330 s, and 120 s for a customer)
  --seed <n>     seed of all random choices (default 1)
  --port <n>     port of the page (default 7300)
  --keep         keep the folder with databases and logs
  --help         show this text`;

export interface Options {
  /** Null: run with the page until Ctrl-C. */
  readonly orders: number | null;
  readonly kill: number;
  readonly scenario: Scenario | null;
  /** Null: one cluster that is no cell. */
  readonly cells: number | null;
  /** URL of a server, 'postgres' or 'patroni' for servers that the shop starts, or 'sqlite'. */
  readonly db: string;
  /** Null: default. */
  readonly patienceMs: number | null;
  readonly seed: number;
  readonly port: number;
  readonly keep: boolean;
}

/** Returns the text to print instead, if it was asked for. */
export function readOptions(): Options | string {
  const { values } = parseArgs({
    options: {
      orders: { type: 'string' },
      kill: { type: 'string' },
      time: { type: 'string' },
      scenario: { type: 'string' },
      cells: { type: 'string' },
      db: { type: 'string' },
      patience: { type: 'string' },
      seed: { type: 'string', default: '1' },
      port: { type: 'string' },
      keep: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) return HELP;
  if (values.scenario === 'list') {
    return Object.entries(SCENARIOS)
      .map(([name, scenario]) => `${name.padEnd(19)}${aboutOf(scenario)}`)
      .join('\n');
  }
  const number = (name: string, text: string): number => {
    if (/^\d{1,9}$/u.test(text.trim())) return Number(text);
    throw new Error(`--${name} must be a whole number, not ${JSON.stringify(text)}`);
  };
  const kill = values.kill === undefined ? undefined : number('kill', values.kill);
  const seconds = values.time === undefined ? undefined : number('time', values.time);
  const db = values.db?.trim() ?? null;
  const showsPatroni = db?.toLowerCase() === 'patroni' && values.orders === undefined && values.port === undefined;
  const name = values.scenario ?? (showsPatroni ? 'primary-killed' : null);
  const scenario = name === null ? null : scenarioOf(name, { kill, seconds });
  if (scenario === null && seconds !== undefined) throw new Error('--time needs a scenario with an outage');
  return {
    orders: values.orders === undefined ? null : number('orders', values.orders),
    kill: kill ?? 0,
    scenario,
    cells: cellsOf(values.cells?.trim(), scenario),
    db: databaseOf(db ?? (scenario?.needsPatroni === true ? 'patroni' : 'sqlite'), scenario),
    patienceMs: values.patience === undefined ? null : number('patience', values.patience) * 1000,
    seed: number('seed', values.seed),
    port: number('port', values.port ?? '7300'),
    keep: values.keep,
  };
}

/** The scenario with this name, with other numbers if there are any. */
function scenarioOf(
  name: string,
  { kill, seconds }: { readonly kill: number | undefined; readonly seconds: number | undefined },
): Scenario {
  const scenario = Object.hasOwn(SCENARIOS, name) ? SCENARIOS[name] : undefined;
  if (scenario === undefined) {
    throw new Error(`there is no scenario ${JSON.stringify(name)}: --scenario list names them`);
  }
  if (scenario.hasSmallPods === true && process.platform !== 'linux') throw new Error(`${name} runs only on Linux`);
  if (kill !== undefined && scenario.kills === undefined) throw new Error(`--kill does not apply to ${name}`);
  if (seconds !== undefined && scenario.outageSeconds === undefined) {
    throw new Error(`--time does not apply to ${name}, which has no outage of a given length`);
  }
  return { ...scenario, kills: kill ?? scenario.kills, outageSeconds: seconds ?? scenario.outageSeconds };
}

function cellsOf(text: string | undefined, scenario: Scenario | null): number | null {
  if (text === undefined) return scenario?.needsCells === true ? 2 : null;
  if (text !== '2' && text !== '4') throw new Error(`--cells must be 2 or 4, not ${JSON.stringify(text)}`);
  return Number(text);
}

function databaseOf(text: string, scenario: Scenario | null): string {
  const name = text.toLowerCase();
  if (scenario?.needsPatroni === true && name !== 'patroni') {
    throw new Error('this scenario needs Patroni: leave --db out');
  }
  if (scenario?.killsDatabase === true) {
    if (isPostgres(text) || name === 'patroni')
      throw new Error('this scenario kills a PostgreSQL server that it starts: leave --db out');
    return 'postgres';
  }
  if (name === 'sqlite' || name === 'postgres' || name === 'patroni') return name;
  if (isPostgres(text) && URL.canParse(text)) return text;
  throw new Error(
    `--db must be 'sqlite', 'postgres', 'patroni' or a URL postgres://USER@HOST/, not ${JSON.stringify(text)}`,
  );
}
