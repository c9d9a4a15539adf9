// Package console tests the console's HTTP interface, and the dashboard and alert rules, against
// servers in this process. tests/e2e/ui drives the page itself.
package console
