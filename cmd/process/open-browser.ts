/** Opens an address in the browser of the user. */
import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';

import open from 'open';

/** Time for the browser to read the file with the secret address. */
const READ_MS = 5000;

/**
 * Opens `url`. Returns false if this machine has no browser with a window. The fragment may contain
 * a token: `ps` shows command lines to all users, so the browser gets a file that leads to `url`.
 */
export async function openBrowser(url: URL, environment: NodeJS.ProcessEnv): Promise<boolean> {
  const hasWindow = ['DISPLAY', 'WAYLAND_DISPLAY', 'BROWSER'].some((name) => (environment[name] ?? '') !== '');
  if (process.platform === 'linux' && !hasWindow) return false;
  if (url.hash === '') return await launch(url);
  using folder = mkdtempDisposableSync(path.join(tmpdir(), 'kvorum-console-'));
  const file = path.join(folder.path, 'open.html');
  const target = url.href.replaceAll('&', '&amp;').replaceAll('"', '&quot;');
  writeFileSync(file, `<!doctype html><meta http-equiv="refresh" content="0;url=${target}">\n`, { mode: 0o600 });
  const isOpen = await launch(pathToFileURL(file));
  if (isOpen) await sleep(READ_MS);
  return isOpen;
}

/** Returns false if the program that starts browsers is missing. */
function launch({ href }: URL): Promise<boolean> {
  return open(href).then(
    () => true,
    () => false,
  );
}
