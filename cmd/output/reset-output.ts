/** Describes what `kvorum kit reset` deletes, and what stays. */
import { nameInCell } from '../../src/kit/tools.ts';
import type { ResetPlan } from '../../src/kit/tools.ts';
import { printableName } from './lock-output.ts';
import { printable } from './output.ts';

/** Tables whose column `service` has the name of a service. */
const SERVICE_TABLES = [
  'kit_outbox',
  'kit_done',
  'kit_runs',
  'kit_run_tags',
  'kit_journals',
  'kit_position',
  'kit_parked',
  'kit_subscriber',
];

type Plan = Omit<ResetPlan, 'guards'>;

/** `cells`: number of cells; 1 for a cluster. */
export function showPlan({ name, service, topic }: Plan, cells: number): string {
  const lines = [`This deletes from ${cells === 1 ? 'the cluster' : `all ${cells} cells`}:`];
  if (service !== null) {
    lines.push(
      `- the service ${printableName(name)}: runs, results, settings, parked events. Open runs are not undone`,
    );
    if (service.subscribes.length > 0) lines.push(`- its subscriptions to ${namesOf(service.subscribes)}`);
  }
  if (topic !== null) {
    lines.push(`- the topic ${printableName(name)}: schemas and events, also unprocessed and parked ones`);
    if (topic.subscribers.length > 0) lines.push(`- the subscriptions of ${namesOf(topic.subscribers)} to it`);
  }
  if (service !== null && topic !== null) lines.push('--only service or --only topic keeps the other.');
  return lines.join('\n');
}

export function showRemains(plan: Plan, cells: number): string {
  const { service, topic } = plan;
  const lines: string[] = [];
  if (service !== null && service.publishes.length > 0) {
    lines.push(`These topics of the service stay, and need a reset of their own: ${namesOf(service.publishes)}`);
  }
  lines.push('Databases stay as they are, with the tables of the kit.');
  if (service !== null) {
    lines.push(
      '- The service sends the events, starts and messages in its outbox again. A run that kit_runs has ends as',
      '  recorded, and one that kit_journals has goes on. The others begin with their old idempotency keys.',
      '- Any other id that you use again is a new run with new keys: a bank charges it again.',
      '- tx with a used `once` key returns its old result, and kit_runs still has the finished runs.',
    );
  }
  if (topic !== null || service?.subscribes.length !== 0) {
    lines.push('- A subscriber keeps its positions and parked events, and the publisher its list of subscribers.');
  }
  const statements = databaseStatements(plan, cells);
  if (statements.length > 0) {
    lines.push('For a clean start, execute this before the next start, and empty your own tables:');
    lines.push(...statements.map((statement) => `  ${printable(statement)};`));
    lines.push('On PostgreSQL, first put the schema of these tables on the search_path. By default, it is kvorum.');
  }
  return lines.map((line) => `${line}\n`).join('');
}

/** Returns the statements that delete the rows of the kit. Each database may get all of them. */
export function databaseStatements({ name, service, topic }: Plan, cells = 1): string[] {
  const text = quoted(name);
  const ofCells = Array.from({ length: cells }, (_, index) => nameInCell(name, { index, count: cells }));
  const isService = cells === 1 ? `= ${text}` : `in (${[name, ...ofCells].map(quoted).join(', ')})`;
  const ofService = [
    ...SERVICE_TABLES.map((table) => `delete from ${table} where service ${isService}`),
    // Starts that wait for room: see held-starts.ts.
    `delete from kit_outbox where service = '' and topic ${isService}`,
  ];
  const ofTopic = [
    `delete from kit_outbox where service <> '' and topic = ${text} and position <= 0`,
    ...['kit_position', 'kit_parked', 'kit_subscriber'].map((table) => `delete from ${table} where topic = ${text}`),
  ];
  return [...(service === null ? [] : ofService), ...(topic === null ? [] : ofTopic)];
}

function quoted(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

function namesOf(names: readonly string[]): string {
  return names.map(printableName).join(', ');
}
