import { expect, test } from 'vitest';
import { checkComments } from '../../../scripts/architecture/comments.ts';

const check = (source: string) => checkComments(new Map([['src/x.ts', source]]));

test('sentences that begin with a clause are found, questions are not', () => {
  const source = `/** Who answers may lag. The member may lag; what it says is old. What is a lease? */
export const a = 1;
// A first line
// goes on. Nobody waits.
export const b = 'Who is in a string';
`;
  const { sentences, clauses } = check(source);
  expect(sentences).toBe(6);
  expect(clauses.map(({ line, message }) => [line, message])).toEqual([
    [1, 'name the subject: Who answers may lag.'],
    [1, 'name the subject: what it says is old.'],
    [3, 'name the subject: Nobody waits.'],
  ]);
});

test('comment lines wider than 100 columns are found, code is left to the formatter', () => {
  const long = 'x'.repeat(99);
  const { wide } = check(`/**\n * ${long}\n */\nexport const a = '${long}';\n// ${'x'.repeat(97)}\n`);
  expect(wide.map(({ line }) => line)).toEqual([2]);
});
