package config

import "strings"

// memoryAuto is the value of max_memory that follows the available memory.
const memoryAuto = "auto"

// autoMemoryPercent is the share of the available memory that auto stands for. The rest is for clients, requests,
// replies and garbage.
const autoMemoryPercent = 60

// FitMemory sets MaxMemory from the bytes that are available to the node, if max_memory is auto. It reports whether
// that is so. If available is 0, for unknown, there is no limit.
func (c *Config) FitMemory(available int64) (auto bool) {
	if c.autoMemory && available > 0 {
		c.MaxMemory = Size(max(available>>20*autoMemoryPercent/100, 1) << 20)
	}
	return c.autoMemory
}

// maxMemory is the value of max_memory: a size, or auto.
type maxMemory struct {
	scalar[Size]
	auto *bool
}

func (v maxMemory) Set(s string) error {
	*v.auto = strings.EqualFold(strings.TrimSpace(s), memoryAuto)
	if *v.auto {
		s = "0"
	}
	return v.scalar.Set(s)
}

func (v maxMemory) String() string {
	if *v.auto && *v.p == 0 {
		return memoryAuto
	}
	return v.scalar.String()
}

func (v maxMemory) kind() string { return v.scalar.kind() + ", or " + memoryAuto }
