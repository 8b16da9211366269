/** Keeps credentials out of errors, which reach logs, journals and the console. */

/** Matches `set-cookie` and `x-auth-token`, but neither `www-authenticate` nor `retry-after`. */
const SECRET =
  /cookie|auth(?!enticate$)|token(?!s)|secret|session|passw|credential|signature|jwt|(?<!idempotency.)key/iu;

export function withoutSecrets<Value>(headers: Readonly<Record<string, Value>>): Record<string, Value> {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => !SECRET.test(name)));
}
