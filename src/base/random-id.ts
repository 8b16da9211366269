/** Random ids, for everything that the user has not named. */
import type { ClientEnvironment } from './environment.ts';

const DIGITS = '0123456789abcdefghijklmnopqrstuv';

/** Returns 80 random bits as 16 lower-case letters and digits. */
export function randomId(environment: Pick<ClientEnvironment, 'random'>): string {
  return Array.from({ length: 16 }, () => DIGITS[Math.floor(environment.random() * DIGITS.length)]).join('');
}
