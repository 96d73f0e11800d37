#!/bin/sh
# The init container: writes the configuration and the keys of one pod to /etc/aquifer.
# Only this container mounts the internal CA and the Secret with the users' passwords.
set -eu
umask 077
chart=/etc/aquifer-chart
secrets=/etc/aquifer-secrets
id=${POD_NAME##*-}
fail() { echo "configure: $*" >&2; exit 1; }

# lookup FILE KEY: prints the second column of the line that starts with KEY.
lookup() { awk -v key="$2" '$1 == key { print $2 }' "$chart/$1"; }

internal_certificate() {
  from=$secrets/internal
  if [ -f "$from/ca.pem" ]; then
    [ -f "$from/node-$id.pem" ] || fail "the Secret in internalTls.existingSecret has no key node-$id.pem:" \
      "run 'aquifer certs --nodes $id', and add certs/node-$id/keystore.pem under that key"
    cat "$from/ca.pem" >internal-ca.pem
    cat "$from/node-$id.pem" >internal.pem
  elif [ -f "$from/tls.crt" ] && [ -f "$from/tls.key" ]; then
    cat "$from/tls.crt" >internal-ca.pem
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out node.key
    openssl req -config /dev/null -new -key node.key -subj "/CN=Aquifer node $id" -days 36500 -out node.crt \
      -CA "$from/tls.crt" -CAkey "$from/tls.key" -addext "subjectAltName=URI:aquifer://node/$id" \
      -addext basicConstraints=critical,CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth
    openssl verify -CAfile internal-ca.pem -partial_chain node.crt >/dev/null \
      || fail "tls.crt in the Secret in internalTls.existingSecret is not a valid CA certificate"
    cat node.key node.crt >internal.pem
    rm node.key node.crt
  else
    fail "the Secret in internalTls.existingSecret needs the keys tls.crt and tls.key, or ca.pem and node-$id.pem"
  fi
}

# Prints the password of a user. The format of cluster.first.users cannot escape its separators.
password() {
  [ -f "$secrets/users/$1" ] || fail "the Secret in sasl.existingSecret has no key '$1' (sasl.admin)"
  text=$(cat "$secrets/users/$1")
  case $text in
    '' | *[!A-Za-z0-9_.+/=@%:~^*!?#-]*)
      fail "the password of '$1' in sasl.existingSecret must consist of letters, digits and _.+/=@%:~^*!?#-" ;;
  esac
  printf '%s\n' "$text"
}

first_users() {
  users=
  for file in "$secrets"/users/*; do
    user=${file##*/}
    secret=$(password "$user")
    users="$users,SCRAM-SHA-256=[name=$user,password=$secret],SCRAM-SHA-512=[name=$user,password=$secret]"
  done
  echo "cluster.first.users=${users#,}"
}

advertised_listeners() {
  listeners="CLIENT://$POD_NAME.$POD_DOMAIN:9092,CONTROLLER://$POD_NAME.$POD_DOMAIN:9093"
  if [ -f "$chart/external" ]; then
    address=$(lookup external "$id")
    [ -n "$address" ] || fail "node $id has no external address: scale with 'helm upgrade --set replicas=N'"
    host=${address%:*}
    host=${host:-$HOST_IP}
    case $host in *:*) host="[$host]" ;; esac
    listeners="$listeners,EXTERNAL://$host:${address##*:}"
  fi
  echo "advertised.listeners=$listeners"
}

node_options() {
  # The byte order mark makes the node read the file as UTF-8.
  printf '\357\273\277'
  cat "$chart/aquifer.properties"
  [ ! -d "$secrets/options" ] || cat "$secrets/options/aquifer.properties"
  echo "node.id=$id"
  advertised_listeners
  case $POD_IP in
    *:*) echo 'http.listen=[::]:9644' ;;
    *) echo 'http.listen=0.0.0.0:9644' ;;
  esac
  if [ "$id" -lt "$CONTROLLERS" ]; then
    echo process.roles=broker,controller
    [ -z "${SASL_ADMIN:-}" ] || first_users
  else
    echo process.roles=broker
  fi
  if [ -f "$chart/racks" ]; then
    rack=$(lookup racks "$NODE_NAME")
    [ -n "$rack" ] || fail "the Kubernetes node $NODE_NAME has no rack: add it to racks.byNode"
    echo "broker.rack=$rack"
  fi
}

client_options() {
  cat "$chart/client.properties"
  echo "bootstrap.servers=$POD_NAME.$POD_DOMAIN:9092"
  if [ -n "${SASL_ADMIN:-}" ]; then
    secret=$(password "$SASL_ADMIN")
    echo "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required" \
      "username=\"$SASL_ADMIN\" password=\"$secret\";"
  fi
}

# keystore SECRET FILE: joins the key and the certificate of a Secret, if they are mounted.
keystore() {
  [ ! -f "$secrets/$1/tls.key" ] || { cat "$secrets/$1/tls.key"; echo; cat "$secrets/$1/tls.crt"; } >"$2"
}

cd /etc/aquifer
internal_certificate
keystore tls keystore.pem
keystore client client.pem
client_options >client.properties
node_options >aquifer.properties
echo "configure: wrote the configuration of node $id"
