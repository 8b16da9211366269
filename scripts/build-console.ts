/**
 * Builds the web console into dist/console/: `npm start` runs it, and `npm run build` for the
 * package. Nothing happens if the sources are those of the last build.
 *
 *   node scripts/build-console.ts
 */
import { createHash } from 'node:crypto';
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { sourceVersion } from '../src/http/console/source-version.ts';

const root = join(import.meta.dirname, '..');
const folder = join(root, 'dist', 'console');
const list = join(folder, 'kvorum-console.json');

const FONT = 'node_modules/@fontsource-variable/inter';
const PACKAGES = [
  ...['preact', '@preact/signals', '@preact/signals-core', 'eventsource-parser'].map((name) => `node_modules/${name}`),
  FONT,
];

/** The icon in the tab of the browser. */
const ICON =
  '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 30 30"><rect width="30" height="30" rx="8" fill="#0b7468"/>' +
  '<g fill="#fff"><circle cx="15" cy="7.6" r="2.8"/><circle cx="22.1" cy="12.7" r="2.8"/><circle cx="7.9" cy="12.7" r="2.8"/>' +
  '<circle cx="10.6" cy="21" r="2.8" opacity=".5"/><circle cx="19.4" cy="21" r="2.8" opacity=".5"/></g></svg>';

const read = (file: string): Buffer => readFileSync(join(root, file));
const hashOf = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex').slice(0, 10);

const version = sourceVersion(root);
if (!existsSync(list) || (JSON.parse(readFileSync(list, 'utf8')) as { version: string }).version !== version) {
  await build();
}

async function build(): Promise<void> {
  const { rolldown } = await import('rolldown');
  // Its output is 3 % smaller than the best of node:zlib.
  const { gzipAsync } = await import('@gfx/zopfli');
  const compressed = (text: string): Promise<Uint8Array> => gzipAsync(text, { numiterations: 5 });
  const bundle = await rolldown({
    input: join(root, 'console', 'main.tsx'),
    platform: 'browser',
    optimization: { inlineConst: { mode: 'all', pass: 3 } },
    tsconfig: false,
    // Children as arguments are shorter than the property `children` of the automatic runtime.
    transform: {
      jsx: { runtime: 'classic', pragma: 'createElement', pragmaFrag: 'Fragment' },
      inject: { createElement: ['preact', 'createElement'], Fragment: ['preact', 'Fragment'] },
    },
    // The script of the flows then imports the shared modules from the main script.
    preserveEntrySignatures: false,
    treeshake: {
      // Otherwise all that src/kit/browser-tools.ts exports would be in the main script.
      moduleSideEffects: [{ test: /[\\/]src[\\/]/u, sideEffects: false }],
      // Drops the constant tables of shared modules that the console does not use.
      manualPureFunctions: ['Array.from', 'Map', 'Object.entries', 'Object.keys', 'Set', 'TextEncoder'],
    },
  });
  const { output } = await bundle.generate({
    format: 'esm',
    minify: true,
    comments: false,
    entryFileNames: 'console-[hash].js',
    chunkFileNames: '[name]-[hash].js',
    hashCharacters: 'hex',
  });
  await bundle.close();

  const font = read(`${FONT}/files/inter-latin-wght-normal.woff2`);
  const fontName = `inter-${hashOf(font)}.woff2`;
  const styles = smaller(read('console/styles.css').toString()).replace('url(FONT)', `url(${fontName})`);
  const scripts = output.filter((file) => file.type === 'chunk');
  const scriptName = output[0].fileName;
  const stylesName = `console-${hashOf(styles)}.css`;

  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, fontName), font);
  for (const { fileName, code } of scripts) writeFileSync(join(folder, `${fileName}.gz`), await compressed(code));
  writeFileSync(join(folder, `${stylesName}.gz`), await compressed(styles));
  writeFileSync(join(folder, 'LICENSES.txt'), PACKAGES.map(licenseOf).join(`\n\n${'-'.repeat(80)}\n\n`));
  const page = [
    '<!doctype html><html lang="en"><head><meta charset="utf-8">',
    '<meta name="viewport" content="width=device-width,initial-scale=1"><title>Kvorum</title>',
    `<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(ICON)}">`,
    `<link rel="preload" href="console/${fontName}" as="font" type="font/woff2" crossorigin>`,
    `<link rel="stylesheet" href="console/${stylesName}">`,
    `<script type="module" src="console/${scriptName}"></script></head>`,
    '<body><noscript>The console needs JavaScript. The HTTP API is described at /docs.</noscript></body></html>\n',
  ].join('\n');
  const files = {
    [fontName]: 'font/woff2',
    [stylesName]: 'text/css; charset=utf-8',
    ...Object.fromEntries(scripts.map(({ fileName }) => [fileName, 'text/javascript; charset=utf-8'])),
  };
  writeFileSync(list, `${JSON.stringify({ version, page, files }, null, 2)}\n`);
}

/** Removes comments, and the spaces, quotes and zeros that have no meaning. */
function smaller(css: string): string {
  return css
    .replaceAll(/\/\*.*?\*\//gsu, '')
    .replaceAll(/\s+/gu, ' ')
    .replaceAll(/ ?([{};,>]) ?/gu, '$1')
    .replaceAll(/: /gu, ':')
    .replaceAll(';}', '}')
    .replaceAll(/='([a-z][a-z-]*)'\]/gu, '=$1]')
    .replaceAll(/(?<=\d) \/ (?=[\d-])/gu, '/')
    .replaceAll(/(?<=[ :,(])0\.(?=\d)/gu, '.')
    .replaceAll(/url\('([^']*)'\)/gu, 'url($1)')
    .trim();
}

function licenseOf(path: string): string {
  const {
    name,
    version: release,
    license,
  } = JSON.parse(read(`${path}/package.json`).toString()) as {
    readonly name: string;
    readonly version: string;
    readonly license: string;
  };
  const [file] = globSync('LICENSE*', { cwd: join(root, path) });
  const text = file === undefined ? '' : `\n\n${read(`${path}/${file}`).toString().trim()}`;
  return `${name} ${release} (${license})${text}`;
}
