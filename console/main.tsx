/** Entry point of the web console. */
import { render } from 'preact';

import { followAccess } from './tab/changes.ts';
import { start } from './tab/live.ts';
import { Frame } from './views/frame.tsx';
import { listenForKeys } from './tab/keyboard.ts';
import { applyTheme } from './tab/theme.ts';

applyTheme();
listenForKeys();
start();
followAccess();
render(<Frame />, document.body);
