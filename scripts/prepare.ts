/**
 * `prepare` of package.json: builds dist/ for `npm pack`, `npm install` and users who install from
 * a git URL. `npm ci` needs no build.
 */
if (process.env['npm_command'] !== 'ci') await import('./build.ts');
