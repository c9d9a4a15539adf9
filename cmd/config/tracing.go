package config

import (
	"strconv"
)

// etcd's defaults for tracing.
const (
	DefaultTracingAddress     = "localhost:4317"
	DefaultTracingServiceName = "etcd"
)

const maxSamplesPerMillion = 1_000_000

// Tracing configures OpenTelemetry tracing.
type Tracing struct {
	Enabled bool
	// Address is that of an OTLP/gRPC collector.
	Address                 string
	ServiceName, InstanceID string
	// SamplesPerMillion applies to calls without a trace context.
	SamplesPerMillion int
}

var tracingOptions = []option{
	boolOption("enable-distributed-tracing", "export OpenTelemetry spans of client calls", func(c *Config) *bool { return &c.Tracing.Enabled }),
	textOption("distributed-tracing-address", "HOST:PORT of the OTLP/gRPC collector", func(c *Config) *string { return &c.Tracing.Address }, anyValue),
	textOption("distributed-tracing-service-name", "service.name of the spans", func(c *Config) *string { return &c.Tracing.ServiceName }, anyValue),
	optional(textOption("distributed-tracing-instance-id", "service.instance.id of the spans; unique for each server",
		func(c *Config) *string { return &c.Tracing.InstanceID }, anyValue)),
	substituting(integerOption("distributed-tracing-sampling-rate", "calls to trace per million, beside those whose client traces them",
		func(c *Config) *int { return &c.Tracing.SamplesPerMillion }, 0, maxSamplesPerMillion), nearestSamplingRate),
}

func anyValue(string) error { return nil }

// nearestSamplingRate replaces a rate out of range, which etcd accepts while tracing is off.
func nearestSamplingRate(text string) string {
	v, ok := parseInteger(text)
	if !ok {
		return ""
	}
	return strconv.FormatInt(min(max(v, 0), maxSamplesPerMillion), 10)
}
