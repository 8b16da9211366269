/** Parser of an option of the benchmark whose value is a number. */
import { InvalidArgumentError } from 'commander';

export function number(from: number, to: number, whole = true) {
  return (text: string): number => {
    const value = text.trim() === '' ? Number.NaN : Number(text);
    if (!(value >= from && value <= to) || (whole && !Number.isInteger(value))) {
      throw new InvalidArgumentError(`${whole ? 'a whole number' : 'a number'} from ${from} to ${to} is needed.`);
    }
    return value;
  };
}
