/** `kvorum console`: opens the web console. */
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { write, writeJson } from '../output/output.ts';
import { flag } from '../parsing/parse.ts';

const OPTIONS = {
  printOnly: option({
    flags: '--print-only',
    description: 'print the address, and open no browser',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

export const webConsole: CommandDeclaration<typeof OPTIONS> = {
  name: 'console',
  summary: 'open the web console in the browser',
  description:
    'Open the web console of the first node that answers, and print its address.\n' +
    'The browser gets the token of the HTTP API, if there is one. The printed address does not contain it.',
  args: [],
  options: OPTIONS,
  examples: [
    ['kvorum console', ''],
    ['kvorum console --endpoints http://10.0.0.1:7101', ''],
  ],
  run: async ({ values }) => {
    const connection = connectionOf(values);
    const { call } = await import('../requests/client.ts');
    const { endpoint } = await call(connection, { method: 'GET', path: '/v1/cluster' });
    const url = new URL(endpoint);
    url.pathname = `${url.pathname.replace(/\/+$/u, '')}/`;
    if (values.output === 'json') await writeJson({ url: url.href });
    else await write(`${url.href}\n`);
    if (values.printOnly) return EXIT.ok;
    const { openBrowser } = await import('../process/open-browser.ts');
    if (connection.token !== undefined) url.hash = `token=${encodeURIComponent(connection.token)}`;
    if (!(await openBrowser(url, process.env)))
      console.error('kvorum: no browser could be opened; open the address yourself');
    return EXIT.ok;
  },
};
