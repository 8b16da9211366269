/** `kvorum init`: writes the files of a production cluster. */
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { printAnswer } from '../output/output.ts';
import { filePath, oneOf, texts } from '../parsing/parse.ts';

const OPTIONS = {
  dir: option({
    flags: '--dir <dir>',
    description: 'folder for the files (default: this folder if init has written it, else kvorum-cluster)',
    parse: filePath,
    fallback: undefined,
    callOnly: true,
  }),
  set: option({
    flags: '--set <key=value>',
    description: 'an option of `kvorum start` for all members; without a value, removes it; may be repeated',
    parse: texts,
    fallback: [],
    callOnly: true,
  }),
  new: option({
    flags: '--new <what>',
    description: 'secret or ca: add a new one, and keep the old one beside it',
    parse: oneOf('secret', 'ca'),
    fallback: undefined,
    callOnly: true,
  }),
  dropOld: option({
    flags: '--drop-old <what>',
    description: 'secret or ca: delete the old one, once nobody needs it',
    parse: oneOf('secret', 'ca'),
    fallback: undefined,
    callOnly: true,
  }),
  output: CLIENT_OPTIONS.output,
} satisfies Options;

export const init: CommandDeclaration<typeof OPTIONS> = {
  name: 'init',
  summary: 'write the files of a production cluster',
  description:
    'Write the secret, a CA, an access policy, the config and token of the admin, and a folder for each member with its\n' +
    'config, certificate, systemd unit and install script. It calls no node, and refuses options that a member would refuse.\n' +
    "Run again, it adds members, and renews the certificates and the admin's token. It keeps your edits of the configs, and overwrites the other files of each member.",
  args: [['[MEMBERS...]', 'NAME=HOST, or NAME=HOST:PEER_PORT:HTTPS_PORT for other ports than 7201 and 7143']],
  options: OPTIONS,
  examples: [
    ['kvorum init n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3', 'a new cluster, in ./kvorum-cluster'],
    ['kvorum init n4=10.0.0.4,n5=10.0.0.5', 'two more members'],
    ['kvorum init', 'new certificates'],
    ['kvorum init --set quota=8GiB', 'an option for all members'],
    ['kvorum init --new secret', 'step 1 of a change of the secret'],
    ['kvorum init --drop-old secret', 'step 2'],
  ],
  run: async ({ args, values, knownKeys }) => {
    if (values.new !== undefined && values.dropOld !== undefined) {
      throw new UsageError('give --new or --drop-old, not both: the machines need the files of each step');
    }
    const { runInit } = await import('../init/init-run.ts');
    const { text, ...answer } = await runInit({ ...values, members: args, knownKeys });
    await printAnswer(values, answer, text);
    return EXIT.ok;
  },
};
