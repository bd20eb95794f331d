# Certificates, secrets and tokens.

noinst_LIBRARIES += lib/trust/libtrust.a
lib_trust_libtrust_a_SOURCES = \
    lib/trust/bundle.c lib/trust/bundle.h \
    lib/trust/denylist.c lib/trust/denylist.h \
    lib/trust/invitation.c lib/trust/invitation.h \
    lib/trust/issue.c lib/trust/issue.h \
    lib/trust/pem.c lib/trust/pem.h \
    lib/trust/pepper.c lib/trust/pepper.h \
    lib/trust/guest_keys.c lib/trust/guest_keys.h \
    lib/trust/renew.c lib/trust/renew.h \
    lib/trust/scope.c lib/trust/scope.h \
    lib/trust/secret.c lib/trust/secret.h \
    lib/trust/signature.c lib/trust/signature.h \
    lib/trust/token.c lib/trust/token.h

TRUST_LIBS = lib/trust/libtrust.a $(GNUTLS_LIBS) $(SODIUM_LIBS)
