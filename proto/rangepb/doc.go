// Package rangepb has the messages and values that the components share about ranges: descriptors and spans,
// the calls to another node's ranges, their errors, and deposits. It must never hold state or do I/O.
package rangepb
