/** Ties the format of a member's data directory to the feature level of its cluster. */
import { FIRST_FEATURE_LEVEL, VALUE_FILES_FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { DATA_FORMAT, LOG_FILES_FORMAT } from '../../storage/directory/directory-marker.ts';
import { permitFormat } from '../../storage/directory/format-permit.ts';
import type { Store } from '../../storage/types.ts';

/**
 * Permits the latest format that each release of this feature level can read. Returns true if the
 * store needs a commit for that.
 */
export function permitFormatOf(featureLevel: number, store: Store): boolean {
  if (featureLevel <= FIRST_FEATURE_LEVEL) return false;
  return permitFormat(store, featureLevel < VALUE_FILES_FEATURE_LEVEL ? LOG_FILES_FORMAT : DATA_FORMAT);
}
