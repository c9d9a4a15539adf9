package guard

// StaleRetry lets the tests, which need package fakeauth, be outside this package.
const StaleRetry = staleRetry
