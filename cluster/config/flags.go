package config

import "github.com/spf13/pflag"

// Flags holds the settings on a command line. They stay text until [Flags.Load], because the file is applied first.
type Flags struct {
	path  string // of the file
	given []given
}

// AddFlags defines --config, and a flag for each setting.
func AddFlags(fs *pflag.FlagSet) *Flags {
	f := new(Flags)
	fs.StringVar(&f.path, "config", "", "The configuration `FILE`; also PHONOND_CONFIG.")
	for _, s := range Settings() {
		kind := s.Kind()
		if s.Default != "" {
			kind += "; default: " + s.Default
		}
		define := fs.Func
		if s.bare {
			define = fs.BoolFunc
		}
		define(s.Flag(), s.Help+" ("+kind+")", func(text string) error {
			f.given = append(f.given, given{key: s.Key, where: "--" + s.Flag(), text: text})
			return nil
		})
	}
	return f
}

func parseFlags(args []string) (*Flags, error) {
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags := AddFlags(fs)
	return flags, fs.Parse(args)
}
