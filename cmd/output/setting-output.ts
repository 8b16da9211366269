/** Settings of a service as text. */
import type { SettingInfo } from '../../src/kit/tools.ts';
import { printable, table } from './output.ts';

/** Limit on the characters of a value in a table. `-o json` has whole values. */
const MAX_VALUE = 60;

export function showSettings(settings: readonly SettingInfo[]): string {
  const list = table(
    ['NAME', 'VALUE', 'DEFAULT', 'READ BY'],
    settings.map(({ name, source, value, defaults, readers }) => [
      printable(name),
      source === 'default' ? '(default)' : `${source === 'invalid' ? 'not JSON: ' : ''}${short(value)}`,
      defaults.map(short).join(' or ') || '-',
      printable(readers.join(', ')) || '(not declared)',
    ]),
  );
  const outdated = settings.flatMap(({ name, outdated: uses }) =>
    uses.map(({ service, instance, version, value, reason }) =>
      [name, service, instance, version ?? '-', short(value), reason].map(printable),
    ),
  );
  if (outdated.length === 0) return list;
  const header = ['NAME', 'SERVICE', 'INSTANCE', 'VERSION', 'USES', 'REASON'];
  return `${list}\nThese instances refuse the stored value, and use an outdated one:\n${table(header, outdated)}`;
}

function short(value: unknown): string {
  const json = JSON.stringify(value);
  return printable(json.length > MAX_VALUE ? `${json.slice(0, MAX_VALUE - 1).toWellFormed()}…` : json);
}
