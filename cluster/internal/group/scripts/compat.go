package scripts

import (
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Up to 0.6.0: old nodes lack some commands, and cannot apply a message in the log.

// legacyUnloggedMessages reports whether only this leader may send a script's messages.
//
// If only the group's log lags behind the cluster's level, it pins the script: the entry for this fork raises the level
// and reruns its scripts, but a slow one would miss that. During an upgrade, a slow script need not hold the log.
func (s *scriptCalls) legacyUnloggedMessages() bool {
	if s.fork.Level() >= feature.Messages {
		return false
	}
	if check := s.runner.cfg.Host.CheckFeatureLevel; check != nil && !check(feature.Messages).IsError() {
		s.reads.Pin()
	}
	return true
}

// legacyCheckLevel returns an error reply if some node may lack a command.
func (s *scriptCalls) legacyCheckLevel(cmd *command.Spec, args [][]byte) (errReply resp.Value) {
	if level := cmd.Level(args); level > 0 && s.runner.cfg.Host.CheckFeatureLevel != nil {
		return s.runner.cfg.Host.CheckFeatureLevel(level)
	}
	return resp.Value{}
}
