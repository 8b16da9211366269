/** Request header of the option `minRevision`. Members of 0.10.0 ignore it (ADR 0114). */
export const MIN_REVISION_HEADER = 'kvorum-min-revision';
