/** Frame of all pages: side bar, top bar, and the page of the present address. */
import { useEffect, useRef } from 'preact/hooks';
import type { FunctionComponent, JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { allowChanges, forbidChanges, isReadToken, minutesLeft } from '../tab/changes.ts';
import { isHelpOpen, SHORTCUTS } from '../tab/keyboard.ts';
import { connection, heardAt, isSilent, needsToken } from '../tab/live.ts';
import { AsOf } from '../parts/basics.tsx';
import { CellNotice, useCells } from '../parts/cells.tsx';
import { Icon } from '../parts/icon.tsx';
import { NoticeBar } from '../parts/notice.tsx';
import type { PageName } from '../state/address.ts';
import { visibleName } from '../state/text.ts';
import { switchTheme } from '../tab/theme.ts';
import { forgetToken, hasToken } from '../tab/token.ts';
import { ActivityPage } from './activity.tsx';
import { DhtPage } from './dht.tsx';
import { ElectionsPage } from './elections.tsx';
import { FlowsLoader } from './flows-loader.tsx';
import { KeysPage } from './keys.tsx';
import { LeasesPage } from './leases.tsx';
import { LocksPage } from './locks.tsx';
import { MembersPage } from './members.tsx';
import { Overview } from './overview.tsx';
import { Search } from './search.tsx';
import { ServicesPage } from './services.tsx';
import { ShardsPage } from './shards.tsx';
import { SideBar, titleOf } from './side-bar.tsx';
import { TokenForm } from './token-form.tsx';
import { UsagePage } from './usage.tsx';

const VIEWS: Readonly<Partial<Record<PageName, FunctionComponent>>> = {
  overview: Overview,
  activity: ActivityPage,
  keys: KeysPage,
  key: KeysPage,
  locks: LocksPage,
  elections: ElectionsPage,
  leases: LeasesPage,
  services: ServicesPage,
  shards: ShardsPage,
  flows: FlowsLoader,
  usage: UsagePage,
  dht: DhtPage,
  members: MembersPage,
};

export function Frame(): JSX.Element {
  const { page, name } = address.value;
  const View = VIEWS[page] ?? Overview;
  const title = titleOf(page);
  const isStale = isSilent.value || ['lost', 'refused'].includes(connection.state.value.phase);
  useCells();
  useEffect(() => {
    document.title = `${name === '' ? title : `${visibleName(name)} · ${title}`} · ${location.host} · Kvorum`;
  }, [title, name]);
  return (
    <>
      <a class="skip" href="#main" onClick={focusMain}>
        Skip to content
      </a>
      <SideBar />
      <div class="page">
        <header class="top">
          <Search />
          <span class="gap" />
          <AccessButton />
          {!needsToken.value && hasToken() && (
            <button type="button" class="btn square" aria-label="Sign out" title="Sign out" onClick={signOut}>
              <Icon name="signOut" />
            </button>
          )}
          <button
            type="button"
            class="btn square"
            aria-label="Switch between light and dark"
            title="Switch between light and dark"
            onClick={switchTheme}
          >
            <Icon name="theme" />
          </button>
        </header>
        <main id="main" tabIndex={-1}>
          {connection.needsSignIn.value && <SignInAgain />}
          {isStale && heardAt.value > 0 && <AsOf ms={heardAt.value} />}
          {!needsToken.value && View !== Overview && <CellNotice key={location.hash} />}
          {needsToken.value ? <TokenForm /> : <View />}
        </main>
      </div>
      <NoticeBar />
      {isHelpOpen.value && <Help />}
    </>
  );
}

/** The reload also removes all data that the token has read. */
function signOut(): void {
  forgetToken();
  location.reload();
}

function SignInAgain(): JSX.Element {
  return (
    <p class="problem" role="alert">
      The proxy in front of this node has ended your session.{' '}
      <button type="button" class="button" onClick={() => location.reload()}>
        Sign in again
      </button>
    </p>
  );
}

function AccessButton(): JSX.Element | null {
  const left = minutesLeft.value;
  if (needsToken.value) return null;
  const hint = isReadToken.value
    ? 'This token is read-only'
    : left === null
      ? 'Allow changes in this tab for 15 minutes'
      : 'Switch to read-only';
  return (
    <button
      type="button"
      class={`btn ${left === null ? '' : 'allowed'}`}
      title={hint}
      aria-pressed={left !== null}
      disabled={isReadToken.value}
      onClick={left === null ? allowChanges : forbidChanges}
    >
      <Icon name={left === null ? 'locks' : 'unlocked'} />
      <span class="wide">
        {isReadToken.value ? hint : left === null ? 'Read-only' : `Changes allowed, ${left} min left`}
      </span>
    </button>
  );
}

function focusMain(event: Event): void {
  // The address names a page, so it cannot name an element as well.
  event.preventDefault();
  document.querySelector<HTMLElement>('#main')?.focus();
}

function Help(): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  const close = (): void => {
    isHelpOpen.value = false;
  };
  return (
    <dialog ref={dialog} aria-labelledby="help-title" onClose={close}>
      <h2 id="help-title">Keyboard shortcuts</h2>
      <dl class="shortcuts">
        {SHORTCUTS.map(([keys, effect]) => (
          <div key={keys}>
            <dt>
              {keys.split(' ').map((key) => (
                <kbd key={key}>{key}</kbd>
              ))}
            </dt>
            <dd>{effect}</dd>
          </div>
        ))}
      </dl>
      <button type="button" class="button" onClick={() => dialog.current?.close()}>
        Close
      </button>
    </dialog>
  );
}
