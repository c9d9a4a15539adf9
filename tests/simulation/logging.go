package simulation

import (
	"fmt"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// logger returns the log of a server's current life. Its errors fail the run, and its other lines are cues. Options.Log gets all of
// it, with the world's time and the server's index.
func (n *simNode) logger() *zap.Logger {
	checked := zapcore.NewTee(reports{n, n.life}, cueLog{n, n.life})
	if n.w.opt.Log == nil {
		return zap.New(checked)
	}
	format := zap.NewDevelopmentEncoderConfig()
	format.EncodeTime = func(_ time.Time, line zapcore.PrimitiveArrayEncoder) {
		line.AppendString(fmt.Sprintf("%.3f server %d", n.w.time.now.Seconds(), n.index))
	}
	printed := zapcore.NewCore(zapcore.NewConsoleEncoder(format), zapcore.Lock(zapcore.AddSync(n.w.opt.Log)), zap.DebugLevel)
	return zap.New(zapcore.NewTee(checked, printed))
}
