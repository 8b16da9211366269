/**
 * Loads the pages of flows as a script of their own, so that the first page does not wait for the
 * code of the kit. The load begins at once: later, the node that has served the page may be down.
 */
import { signal } from '@preact/signals';
import type { FunctionComponent, JSX } from 'preact';

import { Loading, Problem } from '../parts/basics.tsx';

const loaded = signal<FunctionComponent | Error | null>(null);

async function load(): Promise<void> {
  try {
    loaded.value = (await import('./flows.tsx')).FlowsPage;
  } catch (cause) {
    loaded.value = new Error('The script of this page could not be loaded. Reload the page.', { cause });
  }
}
void load();

export function FlowsLoader(): JSX.Element {
  const Page = loaded.value;
  if (Page === null) return <Loading />;
  return Page instanceof Error ? <Problem error={Page} /> : <Page />;
}
