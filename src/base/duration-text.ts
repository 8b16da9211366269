/** Shows durations, for the command line and the HTTP API. The client only parses them. */
import { UNITS } from './duration.ts';

/** Returns a duration in its largest whole unit, up to hours: `15s`, `24h`. */
export function showDuration(ms: number): string {
  const unit = ['h', 'm', 's'].find((each) => ms > 0 && Number.isInteger(ms / UNITS[each]!)) ?? 'ms';
  return `${ms / UNITS[unit]!}${unit}`;
}
