/** Classifies hosts of addresses and URLs. An IPv6 address may have brackets. */

/**
 * Whether the host stands for all interfaces of a machine: valid for listening, not for connecting.
 */
export function isWildcardHost(host: string): boolean {
  return /^(?:[0.]+|[0:]+|::ffff:(?:0\.0\.0\.0|0:0))$/iu.test(bare(host));
}

/**
 * Whether the host is the local machine. Other names than `localhost` may also resolve to it; only
 * their addresses tell.
 */
export function isLoopbackHost(host: string): boolean {
  return /^(?:(?:.+\.)?localhost\.?|(?:::ffff:)?127(?:\.\d{1,3}){3}|[0:]*:0*1|::ffff:7f[\da-f]{2}:[\da-f]{1,4})$/iu.test(
    bare(host),
  );
}

function bare(host: string): string {
  return host.replace(/^\[|\]$/gu, '');
}
