package config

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

func (c *Config) tracingOptions() []option {
	return []option{
		boolOption("enable-distributed-tracing", "export OpenTelemetry spans of client calls", &c.Tracing.Enabled),
		textOption("distributed-tracing-address", "HOST:PORT of the OTLP/gRPC collector", &c.Tracing.Address, anyValue).byDefault("localhost:4317"),
		textOption("distributed-tracing-service-name", "service.name of the spans", &c.Tracing.ServiceName, anyValue).byDefault("etcd"),
		textOption("distributed-tracing-instance-id", "service.instance.id of the spans; unique for each server", &c.Tracing.InstanceID, anyValue),
		corrected(integerOption("distributed-tracing-sampling-rate", "calls to trace per million, beside those whose client traces them",
			&c.Tracing.SamplesPerMillion, 0, maxSamplesPerMillion), nearestSamplingRate),
	}
}

func anyValue(string) error { return nil }

// nearestSamplingRate replaces a rate out of range, which etcd accepts while tracing is off.
func nearestSamplingRate(v int64) int64 { return min(max(v, 0), maxSamplesPerMillion) }
