package config

import (
	"errors"
	"fmt"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// NewLogger builds the logger that a valid configuration asks for.
// Its lines have etcd's keys (level, ts, caller, msg), so that log pipelines
// made for etcd read them. The caller calls sync when it has written its last
// line.
func (c *Config) NewLogger() (lg *zap.Logger, sync func(), err error) {
	level, _ := zapcore.ParseLevel(c.LogLevel) // Validate has checked it.
	encoding := zap.NewProductionEncoderConfig()
	encoding.EncodeTime = zapcore.TimeEncoderOfLayout("2006-01-02T15:04:05.000Z0700")
	encoding.EncodeDuration = zapcore.StringDurationEncoder
	encoder := zapcore.NewJSONEncoder(encoding)
	if c.LogFormat == "console" {
		encoding.EncodeLevel = zapcore.CapitalLevelEncoder
		encoder = zapcore.NewConsoleEncoder(encoding)
	}
	sink, closeSink, err := c.openLogOutputs(func(path string, err error) {
		// The write that has failed to rotate holds the sink's lock.
		go lg.Warn("cannot rotate the log; it keeps growing", zap.String("file", path), zap.Error(err))
	})
	if err != nil {
		return nil, nil, fmt.Errorf("log-outputs: %w", err)
	}
	lg = zap.New(plainCore{zapcore.NewCore(encoder, sink, level)}, zap.AddCaller(), zap.ErrorOutput(sink))
	return lg, func() {
		_ = lg.Sync() // fails on terminals, which need none
		closeSink()
	}, nil
}

// logLevelOption accepts every spelling that zap does.
func (c *Config) logLevelOption() option {
	return fieldOption("log-level", "debug, info, warn, error, panic or fatal", anyText, &c.LogLevel, strings.Clone, func(text string) (string, error) {
		level, err := zapcore.ParseLevel(text)
		if err != nil {
			return "", errors.New("must be one of debug, info, warn, error, panic, fatal")
		}
		return level.String(), nil
	})
}
