# Functions for the tests that need an authority of OpenSSL. Each certificate has a folder with cert.pem and key.pem.

# shellcheck shell=sh

configure() {
  cat >openssl.cnf <<END
[ca]
default_ca = own
[own]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
default_days = 365
default_crl_days = 30
policy = names
crl_extensions = list
$1
[names]
commonName = supplied
domainComponent = optional
[list]
authorityKeyIdentifier = keyid
[authority]
basicConstraints = critical,CA:true
keyUsage = keyCertSign,cRLSign
[leaf]
extendedKeyUsage = serverAuth,clientAuth
subjectAltName = DNS:node1.raftkv.internal,IP:127.0.0.1
END
}

# issue authority|leaf FOLDER ISSUER SERIAL [OPTION...]: the options go to openssl ca. An existing key stays.
issue() {
  kind=$1 folder=$2 issuer=$3
  configure ""
  : >index
  echo "$4" >serial
  shift 4
  mkdir -p "$folder"
  [ -e "$folder/key.pem" ] || openssl ecparam -genkey -name prime256v1 -out "$folder/key.pem"
  openssl req -new -key "$folder/key.pem" -subj "/CN=$folder" -out request
  if [ "$folder" = "$issuer" ]; then set -- -selfsign "$@"; else set -- -cert "$issuer/cert.pem" "$@"; fi
  openssl ca -batch -notext -config openssl.cnf -extensions "$kind" -keyfile "$issuer/key.pem" -in request \
    -out "$folder/cert.pem" "$@" 2>log || { cat log && false; }
}

# list ISSUER [SERIAL...]: prints a revocation list. It has the number $NUMBER, if any, and is from the year $YEAR.
list() {
  issuer=$1
  shift
  configure "${NUMBER:+crlnumber = number}"
  echo "$NUMBER" >number
  for serial; do printf 'R\t491231000000Z\t200101000000Z\t%s\tunknown\t/CN=%s\n' "$serial" "$serial"; done >index
  openssl ca -gencrl -config openssl.cnf -cert "$issuer/cert.pem" -keyfile "$issuer/key.pem" \
    -crl_lastupdate "${YEAR:-2020}0101000000Z" 2>log
}

# install FILE: replaces a file of the node with the input, in one step.
install() {
  cat >next.pem
  mv next.pem "certs/node1/$1"
}

# admitted FOLDER...: prints the folders whose certificate the node accepts, with each version of TLS.
admitted() {
  for folder; do
    for version in 1.2 1.3; do
      if curl -f -o answer --tls-max $version --cacert certs/client/ca.pem --cert "$folder/cert.pem" \
        --key "$folder/key.pem" "https://$HTTP/v1/status" 2>log; then echo "$folder"; fi
    done
  done
}
