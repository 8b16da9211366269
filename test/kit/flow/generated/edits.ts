/** Random edits of a flow, as a deploy brings them: declared as the manual says, or not. */
import type { FlowOptions } from '../../../../src/kit/index.ts';
import type { Random } from '../../../../src/testing/index.ts';
import { excused } from './excuses.ts';
import { CHILD_CALLS } from './programs.ts';
import type { Program, ProgramNode, StepNode } from './programs.ts';

export interface Edit {
  readonly name: string;
  /** No run may stay held. */
  readonly isDeclared: boolean;
  readonly before: Program;
  readonly after: Program;
  readonly options?: Pick<FlowOptions, 'removed' | 'version'>;
  /** `passed`: a run that is past the mark follows `before`. `before`: each run does. */
  readonly follows?: 'passed' | 'before' | undefined;
}

export const EDIT_MARK = 'edit';

export function unchanged(program: Program): Edit {
  return { name: 'none', isDeclared: true, before: program, after: program };
}

/** `goesBack`: the old code runs again after the new code, in a rollback or side by side. */
export function randomEdit(random: Random, program: Program, goesBack: boolean): Edit {
  const at = random.between(0, program.length - 1);
  const [head, node, tail] = [program.slice(0, at), program[at]!, program.slice(at + 1)];
  const previous = head.at(-1);
  const before: Program = [...head, { type: 'mark', id: EDIT_MARK }, node, ...tail];
  const isDeclared = random.chance(0.5);
  const replaced = (name: string, nodes: Program, more: Partial<Edit> = {}): Edit => ({
    name,
    isDeclared,
    before,
    after: [...head, ...nodes, ...tail],
    ...more,
  });
  // No journal shows a step that waits for its child, and an elapsed numeric sleep may be passed.
  const isEvidence = node.type === 'step' ? node.form !== 'child' : !beginsWithNumber(node);
  const follows = isEvidence ? 'passed' : undefined;
  const added = isDeclared ? random.pick(['run', 'skip'] as const) : undefined;
  const extra: StepNode = { type: 'step', name: 'new', effect: 'new', form: 'call', hasUndo: false, isEdited: true };
  const edits = [
    replaced('bug', [{ type: 'bug' }, node], { isDeclared: false, follows: 'before' }),
    replaced('early return', [{ type: 'return' }, node], { isDeclared: false, follows }),
    replaced('added step', [{ ...extra, added }, node], { follows: added === 'skip' ? follows : undefined }),
    replaced('added child', [{ ...extra, form: random.pick(CHILD_CALLS), added }, node]),
    replaced(
      'added wait',
      [
        {
          type: 'wait',
          message: 'new',
          hours: 1,
          form: 'timeout',
          isSent: false,
          isNeeded: true,
          added: added && 'skip',
        },
        node,
      ],
      { follows },
    ),
    { name: 'version', isDeclared: true, before: program, after: program.map(rewritten), options: { version: 2 } },
  ];
  if (node.type === 'step' && node.trouble === undefined && (node.form === 'call' || node.form === 'tx')) {
    const sleep = { type: 'sleep', id: 'new', hours: 1, form: 'text', isNamed: isDeclared, added } as const;
    // Two sleeps in a row, without names, cannot be told apart.
    if (!excused('Code changes without a version', previous?.type === 'sleep'))
      edits.push(replaced('added sleep', [sleep, node]));
    // The journal names a step before it begins only if it follows a result at once.
    if (isDeclared || previous?.type === 'step') {
      edits.push(replaced('renamed step', [{ ...node, name: 'renamed', was: isDeclared ? node.name : undefined }]));
    }
    if (!node.hasUndo) {
      const edited = before.map((each): ProgramNode => (each === node ? { ...node, isEdited: true } : each));
      const options = { removed: [node.name] };
      edits.push(replaced('added undo', [{ ...node, hasUndo: true }], { isDeclared: true }));
      if (previous?.type !== 'sleep')
        edits.push(replaced('removed step', [], { before: edited, ...(isDeclared && { options }) }));
      if (previous?.type === 'step' && !goesBack) {
        const other: StepNode = { ...node, name: 'other provider', added: 'skip', isEdited: true };
        const edit = replaced('replaced step', [other], { before: edited, isDeclared: true, options });
        edits.push(edit, edit, edit);
      }
    }
  }
  // The message for a child has the id of that child.
  if (node.type === 'step' && (node.form === 'run.children' || (node.form === 'run.child' && node.child !== 'waits'))) {
    // The name of a single child is its id, so that change cannot be declared.
    const was = isDeclared && node.form === 'run.children' ? node.name : undefined;
    const edit = replaced('renamed child', [{ ...node, name: 'renamed', was }], { isDeclared: was !== undefined });
    edits.push(edit, edit, edit);
  }
  if (node.type === 'sleep' && (node.form === 'text' || node.form === 'number')) {
    const options = { removed: [`sleep/${node.id}`] };
    const edit = replaced('removed sleep', [], node.isNamed ? { isDeclared: true, options } : { isDeclared: false });
    edits.push(edit, edit, edit);
  }
  return random.pick(edits);
}

/** Whether the first calls of the node are waits or sleeps whose duration is a number. */
function beginsWithNumber(node: ProgramNode): boolean {
  if (node.type === 'parallel') return node.branches.every(([first]) => beginsWithNumber(first!));
  return (node.type === 'sleep' || node.type === 'wait') && /^(?:number|date|jitter|spread)$/u.test(node.form);
}

/** A new version shares no name with the old one, except the id of a child that gets a message. */
function rewritten(node: ProgramNode): ProgramNode {
  if (node.type === 'parallel') return { ...node, branches: node.branches.map((branch) => branch.map(rewritten)) };
  return node.type === 'step' && node.child !== 'waits' ? { ...node, name: `${node.name} v2` } : node;
}
