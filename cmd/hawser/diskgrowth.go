package main

import (
	"fmt"
	"math"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// forecastDays is how far ahead a full disk is foreseen.
const forecastDays = 1000

// daysUntilFull returns when a node's disk is full if it keeps growing, or nil if that is unknown or too far ahead.
func daysUntilFull(n *adminpb.NodeInfo) *float64 {
	if growth := float64(n.GetDiskGrowth()); float64(n.DiskFree) < forecastDays*growth {
		return new(math.Round(100*float64(n.DiskFree)/growth) / 100)
	}
	return nil
}

func growthText(bytes int64) string {
	if bytes < 0 {
		return "-" + sizeText(uint64(-bytes))
	}
	return sizeText(uint64(bytes))
}

func fullInText(days float64) string {
	if days < 2 {
		return fmt.Sprintf("%.0fh", 24*days)
	}
	return fmt.Sprintf("%.0fd", days)
}
