/** Options of the calls that campaign in an election. */
import type { Duration } from '../../base/duration-option.ts';
import type { AcquireOptions } from './acquire-options.ts';

/** Options of `election.campaign`. */
export interface CampaignOptions extends AcquireOptions {
  /** Value that observers see once this client is elected, up to 4 KiB. Default: none. */
  readonly value?: string | undefined;
  /**
   * How long to campaign, on top of `timeout`. Default: until elected, or until `signal` is
   * aborted.
   */
  readonly wait?: Duration | undefined;
}

/** Options of `client.withElection` for a job that runs for as long as the service lives. */
export interface RepeatOptions extends Omit<CampaignOptions, 'once'> {
  /** Campaigns again after a lost term, a return or an error, with a back-off of up to 10 s. */
  readonly repeat: true;
  /** Gets the errors of the function and of failed campaigns. Default: a process warning. */
  readonly onError?: ((error: unknown) => unknown) | undefined;
}
