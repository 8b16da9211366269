/** Times of a scheduled flow, from a cron expression. */
import { Cron } from 'croner';

import { KvorumError, messageOf } from '../../../errors.ts';

export interface Schedule {
  /** False for an expression that matches no time at all, such as the 30th of February. */
  readonly hasTimes: boolean;
  /** Returns the first time after `time`, in milliseconds since 1970; null if there is none. */
  next(time: number): number | null;
  /** Returns the last time after `after`, up to `until`; null if there is none. */
  last(after: number, until: number): number | null;
}

/**
 * Parses a cron expression of five or six fields, for example `0 3 * * *`. Throws
 * ERR_INVALID_ARGUMENT.
 *
 * When summer time begins or ends, a time of day without `*` or a step occurs once: a skipped time
 * at the end of the gap, a repeated time in its first hour. Other expressions are intervals.
 *
 * @example
 * parseSchedule('0 3 * * *', 'Europe/Berlin').next(Date.now());
 */
export function parseSchedule(cron: string, timeZone = 'UTC'): Schedule {
  let times: Cron;
  let hasTimes: boolean;
  try {
    checkQuestionMarks(cron);
    times = new Cron(cron.trim(), { timezone: timeZone, paused: true, fixedTimeRule: 'no-wildcard' });
    hasTimes = times.nextRun(new Date(0)) !== null;
  } catch (error) {
    const reason = messageOf(error);
    throw new KvorumError('ERR_INVALID_ARGUMENT', `cron ${JSON.stringify(cron)} in ${timeZone}: ${reason}`, {
      cause: error,
      details: { option: 'cron' },
    });
  }
  return {
    hasTimes,
    next: (time) => times.nextRun(new Date(time))?.getTime() ?? null,
    last: (after, until) => {
      // The times before a reference exclude the reference itself, and have whole seconds.
      const [last] = times.previousRuns(1, new Date(Math.floor(until / 1000) * 1000 + 1000));
      return last !== undefined && last.getTime() > after ? last.getTime() : null;
    },
  };
}

/** `0 3 * * ? *` is "daily at 3:00" on AWS. With the second first, it would fire each hour. */
function checkQuestionMarks(cron: string): void {
  const fields = cron.trim().split(/\s+/u);
  const days = fields.length > 5 ? [3, 5] : [2, 4];
  if (fields.every((field, i) => !field.includes('?') || days.includes(i))) return;
  throw new Error('only a day may be "?". Six fields begin with the second, so leave out the year of AWS');
}
