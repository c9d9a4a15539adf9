// Package ui drives the console in headless Chromium against clusters of real processes. It is a
// module of its own, to keep the browser driver out of the product's dependencies. Run it with
// `make test-ui`.
package ui
