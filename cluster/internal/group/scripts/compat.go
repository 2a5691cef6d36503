package scripts

import (
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Up to 0.6.0: old nodes lack some commands, and cannot apply a message in the log.

// legacyUnloggedMessages reports whether only this leader may send a script's messages.
func (s *scriptCalls) legacyUnloggedMessages() bool { return s.fork.Level() < feature.Messages }

// legacyCheckLevel returns an error reply if some node may lack a command.
func (s *scriptCalls) legacyCheckLevel(cmd *command.Spec, args [][]byte) (errReply resp.Value) {
	if level := cmd.Level(args); level > 0 && s.runner.cfg.Host.CheckFeatureLevel != nil {
		return s.runner.cfg.Host.CheckFeatureLevel(level)
	}
	return resp.Value{}
}
