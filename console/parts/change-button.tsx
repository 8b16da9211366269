/** Buttons that change the cluster. They exist only while changes are allowed. */
import { useEffect, useId, useRef, useState } from 'preact/hooks';
import type { ComponentChildren, JSX } from 'preact';

import { KvorumError } from '../../src/errors.ts';
import { isReadToken, minutesLeft } from '../tab/changes.ts';
import { cluster, status } from '../tab/live.ts';
import { visibleName } from '../state/text.ts';
import { Copy } from './copy.tsx';

interface ButtonProps {
  /** Text of the button, and heading of the dialog. */
  readonly title: string;
  readonly isDanger?: boolean;
  readonly run: () => Promise<void>;
}

interface Props extends ButtonProps {
  /** Command line with the same effect. */
  readonly command: string;
  /** Text that the user types to confirm. */
  readonly confirm?: string;
  /** Consequences. */
  readonly children?: ComponentChildren;
}

interface DialogProps extends Props {
  /** Feature level that the change needs. Below it, the dialog says how to reach it. */
  readonly level?: number;
  readonly onClose: () => void;
}

/** Raises the feature level after all members were upgraded. */
const FINISH_UPGRADE = 'kvorum upgrade --finish';

/** Hint that replaces the buttons of an item in read-only mode. */
export function ReadOnlyHint(): JSX.Element | null {
  if (minutesLeft.value !== null) return null;
  return (
    <small class="hint soft">
      To change this, {isReadToken.value ? 'sign in with another token' : 'press the lock at the top'}.
    </small>
  );
}

/** Opens a dialog that names the consequences, and runs the change if the user agrees. */
export function ChangeButton(props: Props): JSX.Element {
  const [isOpen, setOpen] = useState(false);
  if (minutesLeft.value === null && !isOpen) return <ReadOnlyHint />;
  return (
    <>
      <Trigger {...props} onClick={() => setOpen(true)} />
      {isOpen && <ChangeDialog {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

/** Runs a change at once, because it can be undone. */
export function DirectButton({ title, isDanger = false, run }: ButtonProps): JSX.Element {
  const [problem, setProblem] = useState<string | null>(null);
  const isAllowed = minutesLeft.value !== null;
  const isBusy = useRef(false);
  const start = async (): Promise<void> => {
    if (isBusy.current) return;
    isBusy.current = true;
    setProblem(await problemOf(run).finally(() => (isBusy.current = false)));
  };
  return (
    <>
      {isAllowed ? <Trigger title={title} isDanger={isDanger} onClick={() => void start()} /> : <ReadOnlyHint />}
      {problem !== null && (
        <span class="problem" role="alert">
          {problem}
        </span>
      )}
    </>
  );
}

interface TriggerProps extends Pick<ButtonProps, 'title' | 'isDanger'> {
  readonly onClick: () => void;
}

/** Button that opens a dialog. */
export function Trigger({ title, isDanger = false, onClick }: TriggerProps): JSX.Element {
  const isWaiting = status.value?.hasLeader === false;
  return (
    <button
      type="button"
      class={`button ${isDanger ? 'danger' : ''}`}
      disabled={isWaiting}
      // The second click of a double click may hit a button that has taken the place of this one.
      onClick={({ detail }) => detail < 2 && onClick()}
    >
      {isWaiting ? 'Waiting for a leader' : title}
    </button>
  );
}

export function ChangeDialog({
  title,
  isDanger = false,
  command,
  confirm,
  run,
  level = 0,
  children,
  onClose,
}: DialogProps): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const cancel = useRef<HTMLButtonElement>(null);
  const [typed, setTyped] = useState('');
  const [isBusy, setBusy] = useState(false);
  const [problem, setProblem] = useState<string | null>(null);
  const id = useId();
  // An agent does not know the level. The cluster then refuses the change with the same advice.
  const present = cluster.value?.featureLevel ?? Infinity;
  const isTooOld = present < level;
  useEffect(() => {
    dialog.current?.showModal();
    cancel.current?.focus();
  }, []);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    const found = await problemOf(run);
    setBusy(false);
    setProblem(found);
    if (found === null) dialog.current?.close();
  };
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={onClose}>
      <form onSubmit={(event) => void submit(event)}>
        <h2 id={id}>{title}</h2>
        <div class="consequences">
          {isTooOld ? (
            <p>
              This needs feature level {level}, and the cluster has {present}. Upgrade all members, then finish the
              upgrade with this command.
            </p>
          ) : (
            children
          )}
        </div>
        {confirm !== undefined && (
          <label class="confirm">
            <span>
              Type <b class="mono">{visibleName(confirm)}</b> to confirm
            </span>
            <input
              type="text"
              value={typed}
              autocomplete="off"
              spellcheck={false}
              onInput={({ currentTarget }) => setTyped(currentTarget.value)}
            />
          </label>
        )}
        {isTooOld ? <CommandLine title="Command" text={FINISH_UPGRADE} /> : <CommandLine text={command} />}
        {problem !== null && (
          <p class="problem" role="alert">
            {problem}
          </p>
        )}
        <div class="actions">
          <button ref={cancel} type="button" class="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button
            type="submit"
            class={`button ${isDanger ? 'danger' : 'main'}`}
            disabled={isBusy || isTooOld || (confirm !== undefined && typed !== confirm)}
          >
            {title}
          </button>
        </div>
      </form>
    </dialog>
  );
}

interface CommandLineProps {
  readonly title?: string;
  readonly text: string;
}

export function CommandLine({ title = 'Equivalent command', text }: CommandLineProps): JSX.Element {
  return (
    <div class="command">
      <header>
        <span>{title}</span>
        <Copy text={text} />
      </header>
      <code>{text}</code>
    </div>
  );
}

/** Runs a change. Returns what went wrong, null if nothing did. */
export async function problemOf(run: () => Promise<void>): Promise<string | null> {
  try {
    await run();
    return null;
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    return visibleName(error.message);
  }
}
