# Values for a mirror whose Redis has a password and a private CA. Create their Secret first:
#
#   kubectl create secret generic mirror --from-file=password --from-file=ca.crt
#
extraVolumes:
  - {name: mirror, secret: {secretName: mirror}}
extraVolumeMounts:
  - {name: mirror, mountPath: /mirror, readOnly: true}
extraEnv:
  - name: PHONOND_MIRROR
    value: "{main: {addresses: [redis.cache.svc], password_file: /mirror/password, tls: {enabled: true, ca: /mirror/ca.crt}}}"
