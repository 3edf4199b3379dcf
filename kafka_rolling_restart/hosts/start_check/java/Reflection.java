import java.lang.reflect.Constructor;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;

/** Calls Kafka by name, so that one compiled copy of the check works with every version. */
final class Reflection {
    private Reflection() {}

    /** Call a public method. The target is an object, or a Class for a static method. */
    @SuppressWarnings("unchecked")
    static <T> T call(Object target, String name, Object... arguments) throws Exception {
        Class<?> type = target instanceof Class ? (Class<?>) target : target.getClass();
        for (Method method : type.getMethods()) {
            if (method.getName().equals(name) && accepts(method.getParameterTypes(), arguments)) {
                return (T) method.invoke(target, arguments);
            }
        }
        throw new NoSuchMethodException(type.getName() + "." + name);
    }

    static Object create(String className, Object... arguments) throws Exception {
        for (Constructor<?> constructor : Class.forName(className).getConstructors()) {
            if (accepts(constructor.getParameterTypes(), arguments)) {
                return constructor.newInstance(arguments);
            }
        }
        throw new NoSuchMethodException(className + ".<init>");
    }

    private static boolean accepts(Class<?>[] types, Object[] arguments) {
        if (types.length != arguments.length) {
            return false;
        }
        for (int i = 0; i < types.length; i++) {
            boolean isAnyType = arguments[i] == null || types[i].isPrimitive();
            if (!isAnyType && !types[i].isInstance(arguments[i])) {
                return false;
            }
        }
        return true;
    }

    /** Return whether a class is on the class path, without running any of its code. */
    static boolean exists(String className) {
        String file = className.replace('.', '/') + ".class";
        return ClassLoader.getSystemResource(file) != null;
    }

    /**
     * Return whether Kafka threw this because of its configuration. Anything else is a failure of
     * the check, such as a method that has changed, or too little memory.
     */
    static boolean isRejection(Throwable thrown) {
        if (!(thrown instanceof InvocationTargetException)) {
            return false;
        }
        for (Throwable cause = thrown; cause != null; cause = cause.getCause()) {
            if (cause instanceof Error || cause instanceof ClassNotFoundException) {
                return false;
            }
        }
        Throwable fromKafka = thrown.getCause();
        return fromKafka.getClass().getName().startsWith("org.apache.kafka.")
                || fromKafka instanceof IllegalArgumentException
                || fromKafka instanceof SecurityException;
    }
}
