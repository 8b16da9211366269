/** Makes the page of the error codes, from the rows of `ERRORS` and their doc comments. */
import type { Expression, ObjectExpression } from 'oxc-parser';

import { ERRORS, type ErrorCode } from '../../src/errors.ts';
import { generatedPage, helpProse, prose, table } from './markdown.ts';
import { Source } from './sources.ts';

const FILE = 'src/errors.ts';

export function errorsPage(): string {
  const source = Source.of(FILE);
  const { node } = source.exported('ERRORS')!.parts[0]!;
  const rows = literalOf(node.type === 'VariableDeclarator' ? node.init : null).properties.map((property) => {
    const code = source.code(property).split(':')[0] as ErrorCode;
    const [cause, remedy] = source.docOf(property).text.split(/\sRemedy:\s/u);
    if (remedy === undefined) throw new Error(`${code} in ${FILE} needs a doc comment: "CAUSE. Remedy: …"`);
    const { status, retryable } = ERRORS[code];
    return [`\`${code}\``, `${status}${retryable ? ', retry' : ''}`, helpProse(cause!), helpProse(remedy)];
  });
  return generatedPage(`the comments in ${FILE}`, [
    '# Error codes',
    prose(
      'Every code, in alphabetical order, with its HTTP status. *Retry* means that the same request may ' +
        'succeed later. [Errors](../reference/errors.md) explains how to tell whether a failed write took effect.',
    ),
    table(
      ['code', 'status', 'cause', 'what to do'],
      rows.toSorted(([a = ''], [b = '']) => (a < b ? -1 : 1)),
    ),
  ]);
}

/** The object below `as` and `satisfies`. */
function literalOf(expression: Expression | null): ObjectExpression {
  if (expression?.type === 'ObjectExpression') return expression;
  if (expression?.type === 'TSAsExpression' || expression?.type === 'TSSatisfiesExpression') {
    return literalOf(expression.expression);
  }
  throw new Error(`ERRORS in ${FILE} is no object literal`);
}
