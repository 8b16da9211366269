import { chmodSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { refusePublicFile } from '../../../src/node/platform/machine/public-file.ts';
import { needs } from '../../support/needs.ts';

test('a file is refused exactly if its mode and all its folders let every user read it', needs('posix'), () => {
  // The folders of the tests are private.
  const top = mkdtempSync('/tmp/kvorum-public-');
  onTestFinished(() => rmSync(top, { recursive: true }));
  const [folder, link] = [path.join(top, 'etc'), path.join(top, 'link')];
  const file = path.join(folder, 'secret');
  mkdirSync(folder);
  writeFileSync(file, 'a secret');
  symlinkSync(file, link);
  const refused: string[] = [];
  for (const ofTop of [0o700, 0o755]) {
    for (const ofFolder of [0o750, 0o711]) {
      for (const ofFile of [0o600, 0o640, 0o644]) {
        chmodSync(top, ofTop);
        chmodSync(folder, ofFolder);
        chmodSync(file, ofFile);
        try {
          refusePublicFile(link);
        } catch (error) {
          expect(error).toMatchObject({ code: 'ERR_CONFIG', message: expect.stringContaining(`chmod go= ${link}`) });
          refused.push([ofTop, ofFolder, ofFile].map((mode) => mode.toString(8)).join());
        }
      }
    }
  }
  expect(refused).toEqual(['755,711,644']);
});
