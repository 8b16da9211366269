/** Programs of this package that the lab starts: sources in a checkout, otherwise their builds. */
import { fileURLToPath } from 'node:url';

const EXTENSION = import.meta.url.endsWith('.ts') ? 'ts' : 'js';

export const PROXY_FILE = fileURLToPath(new URL(`network/proxy-worker.${EXTENSION}`, import.meta.url));
export const COMMAND_FILE = fileURLToPath(new URL(`../../cmd/kvorum.${EXTENSION}`, import.meta.url));
