/** Options for the health check of a program that a command runs. */
import type { ShardCheck } from '../../src/client/index.ts';
import { UsageError } from '../exit.ts';
import { option, type Options, type Values } from './options.ts';
import { duration, flag, text } from './parse.ts';

export const CHECK_OPTIONS = {
  checkHttp: option({
    flags: '--check-http <url>',
    description: 'health check: this URL, or path at its address, must answer with status 2xx',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  checkTcp: option({
    flags: '--check-tcp',
    description: 'health check: its address must accept connections',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  checkInterval: option({
    flags: '--check-interval <duration>',
    description: 'pause between two checks',
    parse: duration(100, 24 * 3_600_000),
    fallback: 5000,
    shown: '5s',
    callOnly: true,
  }),
  checkTimeout: option({
    flags: '--check-timeout <duration>',
    description: 'longest time for a check, after which it has failed',
    parse: duration(1, 3_600_000),
    fallback: 2000,
    shown: '2s',
    callOnly: true,
  }),
} satisfies Options;

export function checkOf(values: Values<typeof CHECK_OPTIONS>): ShardCheck | undefined {
  const timing = { interval: values.checkInterval, timeout: values.checkTimeout };
  if (values.checkHttp !== undefined && values.checkTcp) {
    throw new UsageError('give --check-http or --check-tcp, not both');
  }
  if (values.checkHttp !== undefined) return { http: values.checkHttp, ...timing };
  return values.checkTcp ? { tcp: true, ...timing } : undefined;
}
