package config

import "strings"

// memoryAuto is the value of a size that follows the available memory.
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

// MaxBuffers returns the limit on the buffers of all clients, in bytes, or 0 if there is none. It must follow FitMemory.
func (c *Config) MaxBuffers() Size {
	const least = 64 << 20 // holds the longest command
	if !c.RESP.autoBuffers || c.MaxMemory == 0 {
		return c.RESP.MaxBuffers
	}
	return min(max(c.MaxMemory/2, least), c.RESP.MaxBuffers)
}

// autoSize is the value of a setting that is a size, or auto.
type autoSize struct {
	scalar[Size]
	auto     *bool
	unfitted Size // what auto stands for while the memory is unknown
}

func (v autoSize) Set(s string) error {
	*v.auto = strings.EqualFold(strings.TrimSpace(s), memoryAuto)
	if *v.auto {
		*v.p = v.unfitted
		return nil
	}
	return v.scalar.Set(s)
}

func (v autoSize) String() string {
	if *v.auto && *v.p == v.unfitted {
		return memoryAuto
	}
	return v.scalar.String()
}

func (v autoSize) kind() string { return v.scalar.kind() + ", or " + memoryAuto }
