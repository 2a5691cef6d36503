package config

import (
	"time"

	"phonond/redisproto/command"
)

// This file declares the settings of what a node offers to clients: its ports, and scripts.

func (c *Config) respSettings() []Setting {
	return []Setting{
		{
			Key:     "resp.listen",
			Default: "127.0.0.1:6379",
			Help:    "Listen address for clients.",
			value:   address(&c.RESP.Listen),
		},
		{
			Key: "resp.replica_listen",
			Help: "A second listen address for clients, on which the nearest replica serves reads, as after " +
				"READONLY.",
			value: optional(address(&c.RESP.ReplicaListen)),
		},
		{
			Key: "resp.trusted_listen",
			Help: "Listen address for clients that send no password and use no TLS, such as phonon. It needs " +
				"resp.trusted_networks.",
			value: optional(address(&c.RESP.TrustedListen)),
		},
		{
			Key: "resp.trusted_networks",
			Help: "Up to 1,024 networks or IP addresses that may connect to resp.trusted_listen, such as " +
				"10.1.0.0/16. Loopback is trusted only if it is listed.",
			value: networks{&c.RESP.TrustedNetworks},
		},
		{
			Key: "resp.trusted_user",
			Help: "The ACL user of connections to resp.trusted_listen. Without it, they may use all keys and " +
				"channels, but no administrative or dangerous command.",
			value: userName(&c.RESP.TrustedUser),
		},
		{
			Key: "resp.advertise",
			Help: "Address announced to clients. Default: resp.listen, with the host of cluster.advertise if that " +
				"is a wildcard address.",
			value: target(&c.RESP.Advertise),
		},
		{
			Key: "resp.password",
			Help: "The client password. Without one, only local clients are accepted, and those with a certificate " +
				"if resp.tls.client_ca is set.",
			value: secret(&c.RESP.Password),
		},
		{
			Key: "resp.password_file",
			Help: "A file containing the password, as an alternative to resp.password. If it has several lines, " +
				"any of them is accepted. Blank lines and comments are skipped. It must not be world-readable.",
			value: path(&c.RESP.PasswordFile),
		},
		{
			Key: "resp.users_file",
			Help: "A Redis ACL file with the initial users of a new cluster; change them later with ACL SETUSER. " +
				"It must be identical on all nodes, and must not be world-readable.",
			value: path(&c.RESP.UsersFile),
		},
		{
			Key:   "resp.tls.cert",
			Help:  "PEM file with the server's certificate chain.",
			value: path(&c.RESP.TLS.Cert),
		},
		{
			Key:   "resp.tls.key",
			Help:  "PEM file with the certificate's key. It must not be world-readable.",
			value: path(&c.RESP.TLS.Key),
		},
		{
			Key: "resp.tls.client_ca",
			Help: "PEM file with the CAs for client certificates. If set, clients must present a certificate " +
				"signed by one of them.",
			value: path(&c.RESP.TLS.ClientCA),
		},
		{
			Key:     "resp.public_plaintext",
			Default: "false",
			Help: "Whether a node without resp.tls serves clients at public addresses. Turn it on only if that " +
				"network is yours, or encrypted.",
			value: boolean(&c.RESP.PublicPlaintext),
		},
		{
			Key:     "resp.max_clients",
			Default: "10000",
			Help: "Maximum number of client connections. It is lowered, with a warning, if the open file limit is " +
				"too small.",
			value: count(&c.RESP.MaxClients, 1, 1_000_000),
		},
		{
			Key:     "resp.idle_timeout",
			Default: "0s",
			Help: "Idle connections are closed after this time, except subscribers, monitors and blocked clients. " +
				"0s means never.",
			value: duration(&c.RESP.IdleTimeout, 0, 30*24*time.Hour),
		},
		{
			Key:     "resp.output_buffer",
			Default: "32mb",
			Help: "Limit on a client's unread replies, above which its commands wait until it reads. A client that " +
				"also gets messages is disconnected instead.",
			value: size(&c.RESP.OutputBuffer, 1<<20, 1<<30),
		},
		{
			Key:     "resp.pubsub_buffer",
			Default: "32mb",
			Help: "Replaces resp.output_buffer for subscribers. A subscriber is also disconnected if more than 8 " +
				"MiB stay unread for a minute.",
			value: size(&c.RESP.PubsubBuffer, 1<<20, 1<<30),
		},
		{
			Key:     "resp.max_buffers",
			Default: memoryAuto,
			Help: "Limit on the input and output buffers of all clients together. Above it, the client with the " +
				"largest buffers is disconnected, unless they are small. auto is half of max_memory, but " +
				"between 64mb and 128mb. 0 means no limit.",
			value: autoSize{size(&c.RESP.MaxBuffers, 0, 1<<40).(scalar[Size]), &c.RESP.autoBuffers, 128 << 20},
		},
		{
			Key:     "resp.write_timeout",
			Default: "1m",
			Help:    "How long a client may take to read 64 KiB of its replies. A slower client is disconnected.",
			value:   duration(&c.RESP.WriteTimeout, time.Second, time.Hour),
		},
		{
			Key:     "resp.query_buffer",
			Default: "63mb",
			Help: "Maximum length of a command with its arguments, but at least resp.max_bulk plus 64 KiB if " +
				"resp.max_bulk is larger. A client that exceeds it is disconnected.",
			value: size(&c.RESP.QueryBuffer, 1<<20, 63<<20),
		},
		{
			Key:     "resp.max_bulk",
			Default: "16mb",
			Help:    "Maximum length of an argument. A client that exceeds it is disconnected.",
			value:   size(&c.RESP.MaxBulk, 64<<10, 32<<20),
		},
		{
			Key:     "resp.max_key",
			Default: "64kb",
			Help:    "Maximum length of a key. Commands with longer keys get an error.",
			value:   size(&c.RESP.MaxKey, 64, 16<<20),
		},
		{
			Key:     "resp.max_tracked",
			Default: "1000000",
			Help: "Maximum number of keys tracked for CLIENT TRACKING. A key counts once per client that read it. " +
				"Above this limit, or above a sixteenth of max_memory, some keys are invalidated. 0 means no limit " +
				"on the number.",
			value: count(&c.RESP.MaxTracked, 0, 1_000_000_000),
		},
		{
			Key:     "resp.debug",
			Default: "no",
			Help:    "Which clients may use DEBUG: none, those on this machine, or all.",
			value:   synonyms(choice(&c.RESP.Debug, "no", "local", "yes"), YesNo),
		},
		{
			Key:     "resp.close_on_outage",
			Default: "false",
			Help: "Whether a client whose command finds no quorum is disconnected instead of getting an error " +
				"reply, as if Redis were down. Job queues reconnect after that, but some exit after an error reply. " +
				"phonond init turns it on.",
			value: boolean(&c.RESP.CloseOnOutage),
		},
		{
			Key:     "resp.cluster_enabled",
			Default: "false",
			Help: "Whether the node presents itself as a Redis Cluster rather than a standalone Redis: INFO shows " +
				"cluster_enabled:1, and CLUSTER NODES and CLUSTER INFO describe the cluster. Some clients require " +
				"this. Every node accepts every command either way.",
			value: boolean(&c.RESP.ClusterEnabled),
		},
		{
			Key:     "resp.redis_version",
			Default: command.RedisVersion,
			Help: "The Redis version that INFO and HELLO report. Raise it for a library that refuses a feature by " +
				"the version, such as the client-side cache of redis-py or Jedis, which needs 7.4. It adds no " +
				"commands.",
			value: redisVersion(&c.RESP.RedisVersion),
		},
	}
}

func (c *Config) sentinelSettings() []Setting {
	return []Setting{
		{
			Key:     "sentinel.listen",
			Default: Off,
			Help: "Listen address for clients that are configured for Redis Sentinel, conventionally on port " +
				"26379, or off.",
			value: addressOrOff(&c.Sentinel.Listen),
		},
		{
			Key: "sentinel.advertise",
			Help: "Address of the Sentinel port that is announced to clients. Default: sentinel.listen, with the " +
				"host of resp.advertise if that is a wildcard address.",
			value: target(&c.Sentinel.Advertise),
		},
		{
			Key:     "sentinel.names",
			Default: "mymaster",
			Help: "Master names for the leader of the primary region. Use the same on all nodes. A region's name " +
				"always stands for that region's leader.",
			value: names(&c.Sentinel.Names),
		},
		{
			Key:     "sentinel.auth",
			Default: AuthOptional,
			Help: "Whether Sentinel clients must authenticate, as any user of the client port. Credentials that " +
				"they send are always verified.",
			value: choice(&c.Sentinel.Auth, AuthOptional, AuthRequired),
		},
		{
			Key:     "sentinel.tls",
			Default: "auto",
			Help: "auto uses TLS on the Sentinel port if resp.tls is set, with the same certificates. off never " +
				"does.",
			value: synonyms(choice(&c.Sentinel.TLS, "auto", Off), offIfFalse),
		},
		{
			Key:     "sentinel.replicas",
			Default: "false",
			Help: "Whether Sentinel lists the resp.replica_listen ports as replicas, which then report the role " +
				"slave. Some clients read from listed replicas by default, and would get stale data.",
			value: boolean(&c.Sentinel.Replicas),
		},
	}
}

func (c *Config) scriptSettings() []Setting {
	return []Setting{
		{
			Key:     "scripts.time",
			Default: "8s",
			Help: "Time limit for a script or function, including the commands that it calls. If it outlasts " +
				"request_timeout, the client gets TIMEOUT. All script limits are taken from the leader that runs the " +
				"script.",
			value: duration(&c.Scripts.Time, 10*time.Millisecond, time.Minute),
		},
		{
			Key:     "scripts.steps",
			Default: "50000000",
			Help:    "Limit on a script's Lua VM steps. 50 million take a second or two.",
			value:   count(&c.Scripts.Steps, 100_000, 100_000_000_000),
		},
		{
			Key:     "scripts.memory",
			Default: "64mb",
			Help:    "A script's memory budget. Its variables and arguments may use three quarters of it.",
			value:   size(&c.Scripts.Memory, 4<<20, 16<<30),
		},
	}
}

func (c *Config) httpSettings() []Setting {
	return []Setting{
		{
			Key:     "http.listen",
			Default: httpDefault,
			Help: "Listen address for probes, metrics, profiles and the console, or off. It uses resp.tls and the " +
				"client password; probes need neither a password nor a certificate.",
			value: addressOrOff(&c.HTTP.Listen),
		},
	}
}
