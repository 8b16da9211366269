/**
 * Misuse is a mistake in a call of `run` that shows only after the call has been accepted, such as
 * a repeated name. The function must not get it: its `catch` or its undos would take a typo for a
 * failed step, and refund the order. RunHandle holds the run instead.
 */
export class Misuse extends Error {}
